# The `aftercommit` program with every broker and database. From the repository's root:
#   docker build -f docker/Dockerfile -t aftercommit .
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends protobuf-compiler
ARG FEATURES=full,kafka-oauth,pulsar-oauth
WORKDIR /source
COPY . .
RUN cargo install --locked --path crates/aftercommit-cli --features "$FEATURES" --root /usr/local

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libssl3 zlib1g \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 10001 -g 10001 /data
COPY --from=build /usr/local/bin/aftercommit /usr/local/bin/aftercommit
USER 10001:10001
WORKDIR /data
# The usual port for `--listen 0.0.0.0:9464`.
EXPOSE 9464
ENTRYPOINT ["aftercommit"]
CMD ["--help"]
