# PostgreSQL with stock Patroni, Tercet's Python package and `tercet`. The build context holds this folder and client/python.
FROM python:3.11-slim-bookworm AS patroni
COPY python /python
RUN pip install --no-cache-dir '/python[patroni]' 'psycopg[binary]'

FROM postgres:15-bookworm
COPY --from=patroni /usr/local /usr/local
COPY --from=tercet /usr/bin/tercet /usr/bin/tercet
COPY db/start db/sync_probe.py /
ARG VERSION
LABEL version=$VERSION
STOPSIGNAL SIGTERM
