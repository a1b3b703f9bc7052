//! Shows the operator which clients wait for memory: in the log of slow requests, and in a total for the metrics and the status.
//!
//! The event loop samples the waits after each sweep of its connections. So the measurement costs a request nothing, and misses
//! only waits below two sweeps.

use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::backpressure::MEMORY_SWEEP_INTERVAL;
use crate::connections::connection::OpenConnection;

impl Clients {
    pub(super) fn sample_memory_waits(&self, table: &mut ConnectionTable) {
        // The engine does not name its waiting watchers, so they count as one connection.
        let mut connections = u32::from(self.watches.engine.awaits_memory());
        for id in table.ids() {
            let Some(connection) = table.get_mut(id) else { continue };
            let memory = &mut connection.memory;
            let has_waiting_call = std::mem::take(&mut memory.has_waiting_call) || memory.has_waited_in_last_step;
            if has_waiting_call || memory.has_waiting_upload() || memory.is_waiting_reader {
                connections += u32::from(memory.wait_sweeps > 0);
                memory.wait_sweeps += 1;
            } else {
                self.end_memory_wait(connection);
            }
        }
        self.dispatcher.shared().refusals.add_memory_wait(MEMORY_SWEEP_INTERVAL * connections);
    }

    pub(super) fn end_memory_wait(&self, connection: &mut OpenConnection) {
        let whole_sweeps = std::mem::take(&mut connection.memory.wait_sweeps).saturating_sub(1);
        if whole_sweeps > 0 {
            self.meter.on_memory_wait(connection, MEMORY_SWEEP_INTERVAL * whole_sweeps);
        }
    }
}
