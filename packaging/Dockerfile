# An image with `tercetd` and `tercet`. Build it in the repository's root:
#
#   docker build -f packaging/Dockerfile -t tercet .
#   docker build -f packaging/Dockerfile -t tercet --build-arg PROGRAMS=target/release .    # programs that are already built
#
# Programs that are already built must not need a newer glibc than BASE has.
ARG BUILDER=rust:1.100-bookworm
ARG BASE=debian:bookworm-slim

FROM $BUILDER AS build
ARG PROGRAMS
WORKDIR /src
COPY . .
RUN set -eu; \
    if [ -z "${PROGRAMS:-}" ]; then cargo build --release --locked --bin tercetd --bin tercet; PROGRAMS=target/release; fi; \
    mkdir -p /image/usr/bin /image/etc/ssl/certs /image/usr/share/doc/tercet; \
    cp "$PROGRAMS/tercetd" "$PROGRAMS/tercet" /image/usr/bin; \
    if command -v strip >/dev/null; then strip --strip-debug /image/usr/bin/*; fi; \
    cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs; \
    cp LICENSE /image/usr/share/doc/tercet/copyright

FROM $BASE
COPY --from=build /image /
# The last command fails the build if the programs do not run on this base.
RUN set -eu; \
    echo 'tercet:x:10001:10001::/nonexistent:/usr/sbin/nologin' >>/etc/passwd; \
    echo 'tercet:x:10001:' >>/etc/group; \
    mkdir -m 700 /etc/tercet; \
    chown 10001:10001 /etc/tercet; \
    tercetd --version
USER 10001:10001
WORKDIR /etc/tercet
EXPOSE 7100 7200
ENTRYPOINT ["tercetd"]
CMD ["--help"]
