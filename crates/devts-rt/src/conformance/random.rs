//! Checks `fill_random`. This detects a constant source of randomness, but not a weak one.

use super::tools::ArcRuntime;

pub(super) async fn random_differs(runtime: ArcRuntime) {
    let draw = || {
        let mut buffer = [0; 32];
        runtime.fill_random(&mut buffer).expect("random bytes");
        buffer
    };
    let draws: Vec<_> = (0..8).map(|_| draw()).collect();
    for (index, sample) in draws.iter().enumerate() {
        assert_ne!(*sample, [0; 32], "the buffer was not filled");
        assert!(!draws[..index].contains(sample), "two random 32-byte buffers are equal");
    }
    runtime.fill_random(&mut []).expect("an empty buffer needs no random bytes");
}
