#![no_main]

use libfuzzer_sys::fuzz_target;
use peat_mesh_sim::fuzz;

mod memory;

fuzz_target!(|data: &[u8]| {
    memory::check(fuzz::parsed_bytes_max(data), || fuzz::parse_expressions(data));
    fuzz::expressions(data);
});
