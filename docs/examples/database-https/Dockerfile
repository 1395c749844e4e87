# A stand-in for your application: Caddy terminates TLS, and a Python script keeps orders in PostgreSQL.
FROM python:3.11-slim-bookworm
RUN pip install --no-cache-dir 'psycopg[binary]'
COPY --from=caddy:2 /usr/bin/caddy /usr/bin/caddy
COPY app /app
ARG VERSION
ENV VERSION=$VERSION
CMD ["/app/serve"]
