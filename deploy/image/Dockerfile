# The images of node and manager. From the repository's root:
#
#   docker build -f deploy/image/Dockerfile --target krakend-node -t krakend-node:0.5.0 .
#   docker build -f deploy/image/Dockerfile --target krakend-cluster-manager -t krakend-cluster-manager:0.5.0 .
#
# `cargo xtask image` builds the same without an engine, and reads their configuration from the last two stages. Keep to the
# instructions that it knows (deploy/xtask/src/image/dockerfile.rs), one on each line.

FROM rust:1.100-trixie AS build
RUN rustup target add wasm32-unknown-unknown
COPY --from=node:26-trixie-slim /usr/local/ /usr/local/
ENV KRAKEND_REQUIRE_EDITOR=1
WORKDIR /src
COPY . .
# Static, so that the programs also run on Alpine. The command is defined in .cargo/config.toml.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build-static --locked --bin krakend-node --bin krakend-cluster-manager \
    && mkdir /out && for program in krakend-node krakend-cluster-manager; do \
        strip -o /out/$program target/$(rustc --print host-tuple)/dist/$program || exit 1; \
    done

# `--build-context programs=DIR` takes static programs that are built already.
FROM scratch AS programs
COPY --from=build /out/ /

FROM debian:trixie-slim AS packages
WORKDIR /tmp
RUN apt-get update && apt-get download busybox-static ca-certificates \
    && for package in *.deb; do dpkg -x "$package" /packages && dpkg -f "$package" >"/packages/${package%%_*}.control" || exit 1; done

FROM packages AS rootfs
COPY LICENSE /src/
COPY deploy/image /src/deploy/image
COPY deploy/notices /src/deploy/notices
RUN for program in krakend-node krakend-cluster-manager; do \
        sh /src/deploy/image/rootfs.sh $program /packages /rootfs/$program \
        && mkdir -p /data/$program && mkdir -m 700 /data/$program/$program || exit 1; \
    done

FROM scratch AS krakend-cluster-manager
COPY --from=rootfs /rootfs/krakend-cluster-manager /
COPY --from=rootfs --chown=1000:1000 /data/krakend-cluster-manager /var/lib
COPY --from=programs /krakend-cluster-manager /usr/bin/
LABEL org.opencontainers.image.title=krakend-cluster-manager
LABEL org.opencontainers.image.licenses="Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND BSL-1.0 AND GPL-2.0-only AND ISC AND LGPL-2.1-or-later AND MIT AND MIT-0 AND MPL-2.0 AND OFL-1.1 AND Unicode-3.0 AND Zlib"
ENV PATH=/usr/local/bin:/usr/bin:/bin
USER 1000:1000
WORKDIR /etc/krakend
VOLUME /var/lib/krakend-cluster-manager
EXPOSE 7000/tcp 7000/udp 7001/tcp 9897/tcp
ENTRYPOINT ["krakend-cluster-manager"]

# No USER, as in KrakenD's image: `RUN` in a derived image is root, and the entry point changes to uid 1000.
FROM scratch AS krakend-node
COPY --from=rootfs /rootfs/krakend-node /
COPY --from=rootfs --chown=1000:1000 /data/krakend-node /var/lib
COPY --from=programs /krakend-node /usr/bin/
LABEL org.opencontainers.image.title=krakend-node
LABEL org.opencontainers.image.licenses="Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND BSL-1.0 AND GPL-2.0-only AND ISC AND LGPL-2.1-or-later AND MIT AND MIT-0 AND MPL-2.0 AND OFL-1.1 AND Unicode-3.0 AND Zlib"
ENV PATH=/usr/local/bin:/usr/bin:/bin
ENV KRAKEND_NODE_EPHEMERAL=true
ENV KRAKEND_NODE_SHUTDOWN_DELAY_S=5
WORKDIR /etc/krakend
VOLUME /var/lib/krakend-node
EXPOSE 8080/tcp 8090/tcp
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["krakend", "run", "-c", "krakend.json"]
