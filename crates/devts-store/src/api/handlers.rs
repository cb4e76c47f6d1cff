//! Routes the events of a store to the [`Server`].
//!
//! Nothing here depends on the state machine, so the handlers and the codecs of their events are compiled in
//! this crate, and not in each program.

use crate::raft::message::{
    AttestedRead, ClientRequest, ClientResponse, FollowerQuery, Hello, Introduction, LeadershipQuery,
    NewerLogQuery, ProposalPosition, ProposeInTerm, Refusal,
};
use crate::raft::placement::Placement;
use crate::remote::backup::{BackupRequest, StaleBackupRequest};
use crate::remote::handlers::{self, ForgetLeaseRequest, ReadRequest, WatchRequest, WriteRequest};
use crate::remote::lead::LeadRequest;
use crate::remote::machine::MachineRequest;
use crate::server::context::Cx;
use crate::server::life_cycle::restore::survey::SurveyRequest;
use crate::server::life_cycle::shutdown::handover::StopAnnouncement;
use crate::server::life_cycle::shutdown::standby::{Activity, ActivityRequest};
use crate::server::machine::polling::MachineInfoRequest;
use crate::server::peers::consistency::DigestRequest;
use crate::server::snapshots::pieces::ResumeSnapshot;
use crate::server::{Checked, Server};
use crate::status::{RunsRequest, StatusRequest};
use devts::__private::Precompiled;
use devts::handlers::{IntoReply, Reply};
use devts::{Channel, Event};
use serde::{Serialize, de::DeserializeOwned};

/// Returns the handlers of all events of a store.
pub(super) fn all() -> Precompiled<Server, Cx> {
    let mut table = Table::default();
    membership(&mut table);
    replication(&mut table);
    leadership(&mut table);
    calls_of_replicas(&mut table);
    calls_of_remote_stores(&mut table);
    inspection(&mut table);
    backups(&mut table);
    table.0
}

fn membership(table: &mut Table) {
    table.on(|server, hello: Hello, cx| server.on_hello(hello, Placement::default(), cx));
    table.on(|server, Introduction { hello, placement }, cx| server.on_hello(hello, placement, cx));
    table.on(|server, _: StopAnnouncement, cx| server.on_stop_announcement(cx));
    table.on(|server, _: ActivityRequest, cx| Activity::of(server, cx));
    table.on(|server, report, cx| server.on_report(report, cx));
    table.on(|server, notice, cx| server.on_rolled_back(notice, cx));
    table.on(|server, request, cx| server.on_reinstate(request, cx));
    table.on(Server::choose_import);
}

fn replication(table: &mut Table) {
    table.on(Server::on_packet);
    table.on(Server::on_notice);
    table.on(Server::on_snapshot_request);
    table.on_channel(|server, offer, channel, cx| server.on_snapshot_offer(offer, channel, cx));
    table.on_channel(|server, _: ResumeSnapshot, channel, _| server.on_snapshot_resumed(channel));
    table.on(|server, notice, _| server.on_divergence_notice(notice));
    table.on(|server, notice, _| server.on_horizon_notice(notice));
}

fn leadership(table: &mut Table) {
    table.on(Server::on_ping);
    table.on(Server::on_echo);
    table.on(Server::on_campaign_request);
    table.on_deferred(Server::on_yield_request);
    table.on_deferred(|_, request: LeadRequest, reply, cx| request.respond(reply, cx));
    table.on(|server, _: LeadershipQuery, cx| server.still_leads(cx));
    table.on_deferred(|server, _: FollowerQuery, reply, cx| server.on_follower_query(reply, cx));
    table.on(|server, NewerLogQuery { last }, cx| server.knows_better_candidate(last, cx.now()));
}

/// The reads and writes that a replica forwards for its own callers.
fn calls_of_replicas(table: &mut Table) {
    table.on_deferred(|server, request, reply, cx| match request {
        ClientRequest::Write(write) => _ = handlers::write(server, write, reply, cx),
        ClientRequest::Read => server.on_read_request(None, reply, cx),
    });
    table.on_deferred(|server, AttestedRead { follower }, reply, cx| {
        server.on_read_request(Some(follower), reply, cx);
    });
    table.on_deferred(|server, ProposeInTerm { term, propose }, reply, cx| match term == server.term() {
        true => handlers::propose(server, propose, reply, cx),
        false => reply.send(ClientResponse::Refused(Refusal::NotLeader)),
    });
    table.on_deferred(Server::on_commands);
    table.on_deferred(Server::on_next_commands);
    table.on(|server, ProposalPosition { id, at }, _| server.on_write_placed(id, at));
}

fn calls_of_remote_stores(table: &mut Table) {
    table.on_deferred(|_, read: ReadRequest, reply, cx| read.respond(reply, cx));
    table.on_deferred(|_, write: WriteRequest, reply, cx| write.respond(reply, cx));
    table.on_deferred(|_, forget: ForgetLeaseRequest, reply, cx| forget.respond(reply, cx));
    table.on_deferred(|server, request: MachineRequest, reply, cx| {
        request.respond(server.machine_type(), reply, cx);
    });
    table.on_channel(|server, request: WatchRequest, channel, cx| request.respond(server, channel, cx));
}

fn inspection(table: &mut Table) {
    table.on(|server, _: StatusRequest, cx| server.status(cx));
    table.on(|server, _: RunsRequest, _| server.runs());
    table.on(|server, DigestRequest { until }, _| server.digest(until));
    table.on(|server, request: MachineInfoRequest, cx| request.respond(server, cx));
}

fn backups(table: &mut Table) {
    table.on_deferred(|server, request: BackupRequest, reply, cx| request.respond(server, reply, cx));
    table.on_deferred(|server, _: StaleBackupRequest, reply, cx| {
        StaleBackupRequest::respond(server, reply, cx)
    });
    table.on(|server, _: SurveyRequest, cx| server.survey(cx));
    table.on_deferred(Server::on_upload);
    table.on_deferred(Server::on_check_upload);
    table.on_deferred(|server, replace, reply, cx| server.on_replace(replace, reply, cx));
}

/// Collects the handlers. The invariants of the server are checked after each of them.
#[derive(Default)]
struct Table(Precompiled<Server, Cx>);

impl Table {
    /// Adds a handler that returns its reply.
    fn on<E: Event, T: IntoReply<E::Reply>>(
        &mut self,
        handler: impl Fn(&mut Server, E, &mut Cx) -> T + Send + Sync + 'static,
    ) {
        self.0.on(move |server, event, cx| handler(&mut Checked(server), event, cx));
    }

    /// Adds a handler that may reply after its turn.
    fn on_deferred<E: Event>(
        &mut self,
        handler: impl Fn(&mut Server, E, Reply<E::Reply>, &mut Cx) + Send + Sync + 'static,
    ) {
        self.on(move |server, event: E, cx| {
            let (reply, deferred) = cx.untyped().defer();
            handler(server, event, reply, cx);
            deferred
        });
    }

    /// Adds the handler of an event that opens a channel.
    fn on_channel<E: Event<Reply = ()>, Up: DeserializeOwned, Down: Serialize>(
        &mut self,
        handler: impl Fn(&mut Server, E, Channel<Down, Up>, &mut Cx) + Send + Sync + 'static,
    ) {
        self.on(move |server, event: E, cx| -> devts::Result {
            let channel = cx.untyped().accept()?;
            handler(server, event, channel, cx);
            Ok(())
        });
    }
}
