//! The connections between clients and nodes. Their bytes arrive late, but in order.

use std::collections::VecDeque;

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_interthread::events::ConnectionId;

use crate::agents::{FIRST_AGENT, FIRST_ETCD_AGENT};
use crate::checkers::Verdict;
use crate::features::Feature;
use crate::world::{Event, Time, World};

/// A connection between a client and a node.
pub struct Conn {
    pub client: usize,
    pub at: usize,
    /// The user that the client's certificate names.
    pub certificate: Option<&'static str>,
    /// The number by which the log names the user of the last login. No answer shows it to the client.
    pub caller: Caller,
    pub is_open: bool,
    /// The process that has accepted the connection, and the connection's id there.
    pub server: Option<(u32, ConnectionId)>,
    /// The parcels on their way to the node. A pause that ends early reorders their events, so each event takes the oldest parcel.
    to_server: VecDeque<Parcel>,
    to_server_due: Time,
    to_client_due: Time,
}

/// A message on a client's connection.
#[derive(Debug)]
pub enum Parcel {
    Opened,
    Bytes(Bytes),
    Closed,
}

impl World {
    fn client_trip(&mut self) -> Time {
        self.now + self.plan.network.delay.draw(&mut self.random)
    }

    /// Connects a client to the node in place `at`. The numbers after those of the clients belong to the operator, to new
    /// nodes and to agents.
    pub fn open_connection(&mut self, client: usize, at: usize) -> u32 {
        self.open_connection_as(client, at, self.root_certificate())
    }

    /// In a run with users, all clients but the limited users have a certificate, and most have that of root.
    pub fn root_certificate(&self) -> Option<&'static str> {
        self.plan.has(Feature::Users).then_some(raftkv_auth::ROOT)
    }

    /// These clients wait until authentication is on, because a session or a lease without an owner would not be theirs afterwards.
    pub fn has_its_users(&self) -> bool {
        !self.faults_are_on || !self.plan.has(Feature::Users) || self.checks.model.latest.users.is_on
    }

    pub fn open_connection_as(&mut self, client: usize, at: usize, certificate: Option<&'static str>) -> u32 {
        let conn = self.conns.len() as u32;
        self.conns.push(Conn {
            client,
            at,
            certificate,
            caller: Caller::ANONYMOUS,
            is_open: true,
            server: None,
            to_server: VecDeque::new(),
            to_server_due: 0,
            to_client_due: 0,
        });
        self.send_to_server(conn, Parcel::Opened);
        conn
    }

    /// The client closes the connection, if the node has not.
    pub fn close_to_server(&mut self, conn: u32) {
        if std::mem::take(&mut self.conns[conn as usize].is_open) {
            self.send_to_server(conn, Parcel::Closed);
        }
    }

    pub fn send_to_server(&mut self, conn: u32, parcel: Parcel) {
        let due = self.client_trip();
        let way = &mut self.conns[conn as usize].to_server_due;
        *way = due.max(*way + 1);
        self.queue.push(*way, Event::ToServer { conn });
        self.conns[conn as usize].to_server.push_back(parcel);
    }

    pub fn send_to_client(&mut self, conn: u32, bytes: Bytes) {
        self.push_to_client(conn, Parcel::Bytes(bytes));
    }

    fn push_to_client(&mut self, conn: u32, parcel: Parcel) {
        let due = self.client_trip();
        let way = &mut self.conns[conn as usize].to_client_due;
        *way = due.max(*way + 1);
        self.queue.push(*way, Event::ToClient { conn, parcel });
    }

    /// The node has closed its end, or there is no node.
    pub fn close_to_client(&mut self, conn: u32) {
        self.conns[conn as usize].is_open = false;
        // Otherwise the node's next process could accept this connection, and would never see its end.
        self.conns[conn as usize].to_server.iter_mut().for_each(|parcel| *parcel = Parcel::Closed);
        self.push_to_client(conn, Parcel::Closed);
    }

    pub fn on_parcel_for_server(&mut self, conn: u32) -> Verdict {
        let at = self.conns[conn as usize].at;
        if self.nodes[at].paused_until > self.now {
            let again = self.after_pause(at);
            self.schedule_at(again, Event::ToServer { conn });
            return Ok(());
        }
        let is_http = self.conns[conn as usize].client >= FIRST_AGENT + FIRST_ETCD_AGENT;
        match self.conns[conn as usize].to_server.pop_front().expect("each event has a parcel") {
            Parcel::Opened if is_http => self.on_http_opened(conn),
            Parcel::Bytes(bytes) if is_http => self.on_http_input(conn, Some(bytes)),
            Parcel::Closed if is_http => self.on_http_input(conn, None),
            Parcel::Opened => self.on_connect(conn),
            Parcel::Bytes(bytes) => return self.on_client_bytes(conn, &bytes),
            Parcel::Closed => self.on_client_gone(conn),
        }
        Ok(())
    }
}
