//! The list of culprits, each with its test.

/// Declares [`Kind`] together with its tests, so that no culprit can be left out of the search.
macro_rules! kinds {
    ($($(#[$doc:meta])* mod $module:ident { $(fn $test:ident($kind:ident);)+ })+) => {
        /// A [`Culprit`](crate::plan::Culprit) whose parameters are yet to be drawn. Its position is part of
        /// the random seed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Kind {
            $($($kind,)+)+
        }

        impl Kind {
            pub(super) const ALL: &[Kind] = &[$($(Kind::$kind,)+)+];
        }

        $($(#[$doc])* mod $module {
            $(#[test]
            #[ignore = "slow"]
            fn $test() {
                crate::search(super::Kind::$kind);
            })+
        })+
    };
}

kinds! {
    /// These runs last for 20 s.
    mod callers {
        fn flood_of_requests_spares_other_instances(RequestFlood);
        fn flood_of_commands_spares_other_instances(CommandFlood);
        fn flood_of_reads_spares_other_instances(ReadFlood);
        fn import_by_requests_spares_other_instances(RequestImport);
        fn import_by_commands_spares_other_instances(CommandImport);
        fn dropped_long_polls_spare_other_calls(DroppedPolls);
        fn dropped_store_calls_spare_other_calls(DroppedStoreCalls);
        fn stragglers_of_quorum_writes_spare_other_calls(QuorumWrites);
        fn paused_readers_spare_other_calls_and_channels(PausedReaders);
        fn idle_waiters_spare_other_calls(IdleWaiters);
    }

    /// These runs last for minutes, with a light workload.
    mod ailments {
        fn slow_disk_costs_only_its_own_share(SlowDisk);
        fn hung_disk_costs_only_its_own_share(HungDisk);
        fn slow_engine_costs_only_its_own_share(SlowEngine);
        fn hung_engine_costs_only_its_own_share(HungEngine);
        fn hung_handler_costs_only_its_own_share(HungHandler);
        fn code_that_fails_at_once_costs_only_its_own_share(FailingCode);
        fn code_that_fails_slowly_costs_only_its_own_share(SlowlyFailingCode);
        fn slow_link_costs_only_its_own_share(SlowLink);
        fn lossy_link_costs_only_its_own_share(LossyLink);
        fn starved_processor_costs_only_its_own_share(LittleCpu);
        fn freeze_costs_only_its_own_share(Freeze);
        fn crash_loop_costs_only_its_own_share(CrashLoop);
    }

    /// So do these.
    mod ordinary_days {
        fn instance_returns_as_soon_after_each_of_many_stalls(PeriodicStalls);
        fn long_stall_of_an_engine_moves_no_duty(LongStall);
        fn slow_command_on_all_instances_moves_no_duty(SlowCommand);
        fn restarted_instance_serves_once_it_has_caught_up_and_stays(SlowRestart);
        fn nightly_batch_fails_no_call_and_no_probe(NightlyBatch);
    }

    mod long_days {
        fn twenty_minutes_of_noise_raise_no_alarm(Noise);
    }
}
