# Builds an image from the source, so the machine needs no Rust and no Linux. compose.yaml uses this file.
# `server/packaging/build image` builds the smaller image of a release.
FROM docker.io/library/rust:1.95.0-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked --bin holdfast && server/packaging/notices >NOTICES

FROM docker.io/library/debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/LICENSE /source/NOTICES /usr/share/doc/holdfast/
COPY --from=build /source/target/release/holdfast /usr/local/bin/
RUN for name in etcd etcdctl etcdutl; do ln -s holdfast /usr/local/bin/$name; done
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["holdfast"]
