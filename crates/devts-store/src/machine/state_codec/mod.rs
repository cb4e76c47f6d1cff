//! Tests of the encoding of states.

#[cfg(test)]
mod tests;
