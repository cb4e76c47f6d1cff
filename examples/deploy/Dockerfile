# Builds `service.rs` and the `devts` command. Run in the repository root:
#
#   docker build -f examples/deploy/Dockerfile -t store:1 .
#
# For your own project, replace the packages and paths in `RUN`.
FROM rust:1.100-slim-trixie AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --release --locked -p devts-examples --example service \
    && cp target/release/examples/service /store \
    && cargo build --release --locked -p devts-cli \
    && cp target/release/devts /devts

FROM debian:trixie-slim
COPY --from=build /store /usr/local/bin/store
# An operator runs `devts init` in a container, whose environment has the key and the cluster name.
COPY --from=build /devts /usr/local/bin/devts
# The data directory must exist. A new volume inherits this mode, so the container can run as any user.
RUN install --directory --mode=1777 /var/lib/store
USER 65532
# 2233 is the cluster port of all nodes in the process, 8080 the HTTP port.
EXPOSE 2233 8080
# Exec form, so that the service receives SIGTERM directly instead of through a shell.
ENTRYPOINT ["/usr/local/bin/store"]
