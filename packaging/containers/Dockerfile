# From the root of the repository: docker build --file packaging/containers/Dockerfile --tag meridian .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist --bin meridian && strip -o /meridian target/dist/meridian

FROM debian:bookworm-slim
# The authorities are those of the S3 servers that take backups.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /meridian /usr/local/bin/meridian
# A new volume takes the owner of the directory that it is mounted on.
RUN install --directory --owner=999 --group=999 --mode=0700 /var/lib/meridian /run/certs
USER 999:999
ENV MERIDIAN_NODE__DATA_DIR=/var/lib/meridian/node \
    MERIDIAN_SQL__LISTEN=0.0.0.0:5433 \
    MERIDIAN_GRPC__LISTEN=0.0.0.0:5434 \
    MERIDIAN_ADMIN__LISTEN=0.0.0.0:5436
EXPOSE 5433 5434 5435 5436
ENTRYPOINT ["meridian"]
CMD ["start"]
