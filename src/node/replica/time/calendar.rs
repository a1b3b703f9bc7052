//! The dates with which a leader labels its entries. Only people read them: no node decides anything by a date.

use raftkv_base::Moment;

/// A wall clock that goes back by less than this seems to stand still. So a small correction makes no date ambiguous.
const HIDDEN_SETBACK_MS: u64 = 1000;

#[derive(Debug)]
pub struct Calendar {
    /// Gives the present date in ms since 1970.
    wall_clock: fn(Moment) -> u64,
    last_ms: u64,
}

/// A node in a test takes its dates from its local time.
impl Default for Calendar {
    fn default() -> Calendar {
        Calendar::new(|now| now.0 / 1_000_000)
    }
}

impl Calendar {
    pub fn new(wall_clock: fn(Moment) -> u64) -> Calendar {
        Calendar { wall_clock, last_ms: 0 }
    }

    #[inline]
    pub fn date_ms(&mut self, now: Moment) -> u64 {
        let date_ms = (self.wall_clock)(now);
        if date_ms > self.last_ms || self.last_ms - date_ms >= HIDDEN_SETBACK_MS {
            self.last_ms = date_ms;
        }
        self.last_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_setback_of_the_wall_clock_is_hidden_and_a_large_one_is_followed() {
        let mut calendar = Calendar { wall_clock: |now| now.0, last_ms: 0 };
        let dates = [5000, 4001, 5001, 4001, 4002].map(|wall| calendar.date_ms(Moment(wall)));
        assert_eq!(dates, [5000, 5000, 5001, 4001, 4002]);
    }
}
