//! The list of culprits, each with its test.

/// Declares [`Kind`] together with its tests, so that no culprit can be left out of the search.
macro_rules! kinds {
    ($($(#[$doc:meta])* mod $module:ident { $($kind:ident => $test:ident,)+ })+) => {
        /// A [`Culprit`](crate::plan::Culprit) whose parameters are yet to be drawn. Its position is part of the
        /// random seed.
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
        RequestFlood => flood_of_requests_spares_other_instances,
        CommandFlood => flood_of_commands_spares_other_instances,
        ReadFlood => flood_of_reads_spares_other_instances,
        RequestImport => import_by_requests_spares_other_instances,
        CommandImport => import_by_commands_spares_other_instances,
        DroppedPolls => dropped_long_polls_spare_other_calls,
        DroppedStoreCalls => dropped_store_calls_spare_other_calls,
        QuorumWrites => stragglers_of_quorum_writes_spare_other_calls,
        PausedReaders => paused_readers_spare_other_calls_and_channels,
        IdleWaiters => idle_waiters_spare_other_calls,
    }

    /// These runs last for minutes, with a light workload.
    mod ailments {
        SlowDisk => slow_disk_costs_only_its_own_share,
        HungDisk => hung_disk_costs_only_its_own_share,
        SlowEngine => slow_engine_costs_only_its_own_share,
        HungEngine => hung_engine_costs_only_its_own_share,
        HungHandler => hung_handler_costs_only_its_own_share,
        FailingCode => code_that_fails_at_once_costs_only_its_own_share,
        SlowlyFailingCode => code_that_fails_slowly_costs_only_its_own_share,
        SlowLink => slow_link_costs_only_its_own_share,
        LossyLink => lossy_link_costs_only_its_own_share,
        LittleCpu => starved_processor_costs_only_its_own_share,
        Freeze => freeze_costs_only_its_own_share,
        CrashLoop => crash_loop_costs_only_its_own_share,
    }

    /// So do these.
    mod ordinary_days {
        PeriodicStalls => instance_returns_as_soon_after_each_of_many_stalls,
        LongStall => long_stall_of_an_engine_moves_no_duty,
        SlowCommand => slow_command_on_all_instances_moves_no_duty,
        SlowRestart => restarted_instance_serves_once_it_has_caught_up_and_stays,
        NightlyBatch => nightly_batch_fails_no_call_and_no_probe,
    }

    mod long_days {
        Noise => twenty_minutes_of_noise_raise_no_alarm,
    }
}
