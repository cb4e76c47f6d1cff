async fn run(process: devts::Process) {
    _ = process.run_until(async { loop {} });
}

fn main() {}
