//! What both worlds of the simulator and the test kit share. It knows no member and no law.

pub mod disk;
pub mod shrink;
