# A stand-in for your application: Caddy terminates TLS, and a shell script keeps orders in PostgreSQL.
FROM postgres:15
COPY --from=caddy:2 /usr/bin/caddy /usr/bin/caddy
COPY --from=busybox:musl /bin/busybox /bin/busybox
COPY app /app
ARG VERSION
ENV VERSION=$VERSION
ENTRYPOINT []
STOPSIGNAL SIGTERM
CMD ["/app/serve"]
