//! Code that the two simulators (events and madsim) and the test kit share. It knows nothing of
//! members or laws.

pub mod disk;
pub mod shrink;
