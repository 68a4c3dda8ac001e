//! Decides whether a large message was lost, or is only slow.
//!
//! A timer cannot tell the two apart. So the sender lets a small *probe* follow the message. A
//! connection keeps the order, so the message is lost if the answer to that probe says that it has not
//! arrived. Such an answer is a *denial*.
//!
//! Answers do not name their probes. The rules below therefore discard answers to probes that were
//! sent before the message. The rules assume that the sender probes only after a silence.
//!
//! Laws:
//!  1. A denial counts only if a probe was sent during the wait for the message, and since the last denial.
//!  2. If a probe was unanswered when the wait for the message began, the first denial that passes
//!     law 1 does not count either. It may answer that probe, or a needless copy of an earlier message.
//!
//! Worked example: chunk 1 is slow, and three probes follow it. Its confirmation lets chunk 2 leave. The
//! three answers then say that chunk 2 is missing, and none of them counts.

/// The probes for the messages to one receiver.
#[derive(Clone, Copy, Debug, Default)]
pub struct LossProbe {
    has_probed: bool,
    expects_old_answer: bool,
}

impl LossProbe {
    /// From now on the sender waits for the confirmation of another large message.
    pub fn await_next(&mut self) {
        self.expects_old_answer |= std::mem::take(&mut self.has_probed);
    }

    pub fn probed(&mut self) {
        self.has_probed = true;
    }

    /// Records that the receiver has answered a probe with "not arrived". Returns whether the
    /// message is lost.
    pub fn denied(&mut self) -> bool {
        std::mem::take(&mut self.has_probed) && !std::mem::take(&mut self.expects_old_answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In each script, `s` sends a message and `p` a probe. `d` is an answer "not arrived" that is
    /// ignored, and `L` is one that shows a loss.
    #[test]
    fn only_the_answer_to_a_later_probe_shows_a_loss() {
        for steps in ["sd", "spL", "sppLsd", "spppsddd", "sppspddpL", "sppsddpdpL", "spLspL"] {
            let mut loss = LossProbe::default();
            for step in steps.chars() {
                match step {
                    's' => loss.await_next(),
                    'p' => loss.probed(),
                    _ => assert_eq!(loss.denied(), step == 'L', "{steps}"),
                }
            }
        }
    }
}
