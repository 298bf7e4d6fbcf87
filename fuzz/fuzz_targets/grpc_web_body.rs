#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| portcullis_testing::fuzz::grpc_web_body(bytes));
