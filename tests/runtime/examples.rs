//! Runs the programs of docs/examples. As modules of this test they are not linked once more.

#[path = "../../src/format/examples/decode.rs"]
mod decode;
#[path = "../../docs/examples/failure.rs"]
mod failure;

#[test]
fn examples_run() {
    decode::main().unwrap();
    failure::main().unwrap();
}
