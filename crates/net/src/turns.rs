//! Schedules the streams of a multiplexed connection when not all of them can send (RFC 9218,
//! section 10).
//!
//! Small responses go first, then the more urgent ones. Within an urgency, incremental streams take
//! turns, and the others share one turn, which goes to the oldest of them. No stream may starve,
//! because its backend would time out.

/// A response up to this length does not wait for longer ones, whatever their urgency.
pub const SMALL: u64 = 4096;
/// One in this many rounds starts with the stream that has waited longest.
const ROUNDS: u8 = 16;

/// The priority parameters of a response (RFC 9218, section 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Priority {
    /// From 0, the most urgent, to 7.
    pub urgency: u8,
    /// Whether the client can use a partial response.
    pub incremental: bool,
}

/// The default applies to requests without a priority. It is incremental, unlike an empty priority,
/// because such clients expect their streams to be independent.
impl Default for Priority {
    fn default() -> Self {
        Self {
            urgency: 3,
            incremental: true,
        }
    }
}

/// The state that determines when a stream gets to send.
#[derive(Clone, Copy, Debug)]
pub struct StreamRank {
    pub priority: Priority,
    /// Bytes that the stream has sent. `wanted` is the number that it is waiting to send.
    pub sent: u64,
    pub wanted: usize,
    id: u64,
    last_turn: u64,
}

impl StreamRank {
    /// Returns whether the stream would still be small after its next turn.
    pub fn is_small(&self) -> bool {
        self.sent + self.wanted as u64 <= SMALL
    }

    /// Returns the scheduling class. Lower classes go first.
    fn class(&self) -> u8 {
        if self.is_small() {
            0
        } else {
            1 + self.priority.urgency
        }
    }

    fn is_sequential(&self) -> bool {
        !self.priority.incremental && !self.is_small()
    }

    /// Returns whether neither stream must wait for the other.
    pub fn is_peer_of(&self, other: &Self) -> bool {
        self.class() == other.class() && !self.is_sequential() && !other.is_sequential()
    }
}

/// The stream scheduler of one connection.
#[derive(Default)]
pub struct Turns {
    taken: u64,
    /// The last turn of a stream that is not incremental.
    last_sequential: u64,
    rounds: u8,
}

impl Turns {
    /// Returns the rank of a new stream, which counts as having taken the latest turn.
    pub fn place(&self, id: u64, priority: Priority) -> StreamRank {
        StreamRank {
            priority,
            sent: 0,
            wanted: 0,
            id,
            last_turn: self.taken,
        }
    }

    /// Records that a stream has sent `length` bytes.
    pub fn take(&mut self, place: &mut StreamRank, length: usize) {
        self.taken += 1;
        place.sent += length as u64;
        place.last_turn = self.taken;
        if !place.priority.incremental {
            self.last_sequential = self.taken;
        }
    }

    /// Sorts the waiting streams into their sending order for one round.
    pub fn order<T>(&mut self, waiting: &mut [T], place: impl Fn(&T) -> StreamRank) {
        waiting.sort_by_key(|stream| {
            let place = place(stream);
            let last_turn = if place.is_sequential() {
                self.last_sequential
            } else {
                place.last_turn
            };
            (place.class(), last_turn, place.id)
        });

        // Now and then the stream that has waited longest goes first, so that none starves.
        self.rounds = (self.rounds + 1) % ROUNDS;
        if self.rounds == 0
            && let Some((longest, _)) = waiting
                .iter()
                .map(place)
                .enumerate()
                .min_by_key(|(_, place)| place.last_turn)
        {
            waiting[..=longest].rotate_right(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the stream that goes first in each round. Streams are given by urgency, incremental
    /// and length.
    fn winners(streams: &[(u8, bool, usize)], rounds: usize) -> Vec<u64> {
        let mut turns = Turns::default();
        let place = |(id, &(urgency, incremental, wanted))| StreamRank {
            wanted,
            ..turns.place(
                id,
                Priority {
                    urgency,
                    incremental,
                },
            )
        };
        let mut waiting: Vec<StreamRank> = (0..).zip(streams).map(place).collect();
        let round = |_| {
            turns.order(&mut waiting, |place| *place);
            turns.take(&mut waiting[0], 16_384);
            waiting[0].id
        };
        (0..rounds).map(round).collect()
    }

    const LONG: usize = 100_000;

    #[test]
    fn orders_by_size_urgency_and_age() {
        assert_eq!(
            winners(&[(3, true, LONG), (3, true, LONG), (3, true, LONG)], 6),
            [0, 1, 2, 0, 1, 2]
        );
        assert_eq!(
            winners(&[(3, false, LONG), (3, false, LONG)], 4),
            [0, 0, 0, 0]
        );
        assert_eq!(
            winners(&[(3, false, LONG), (3, false, LONG), (3, true, LONG)], 4),
            [0, 2, 0, 2]
        );
        assert_eq!(winners(&[(5, true, LONG), (1, true, LONG)], 3), [1, 1, 1]);
        assert_eq!(winners(&[(0, false, LONG), (7, false, 4096)], 2), [1, 0]);
        assert_eq!(winners(&[(0, false, LONG), (7, false, 4097)], 2), [0, 0]);
    }

    #[test]
    fn no_stream_starves() {
        let winners = winners(&[(0, false, LONG), (0, false, LONG), (7, true, LONG)], 64);
        let rounds = [0, 1, 2].map(|id| winners.iter().filter(|winner| **winner == id).count());
        assert_eq!(rounds, [60, 2, 2]);
    }
}
