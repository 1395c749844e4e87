#!/bin/sh
# The page shows the number of orders, and `?order` adds one.
[ "$QUERY_STRING" = order ] && add="INSERT INTO orders (note_$VERSION) VALUES ('new');"
if count=$(psql -qAt -c "$add SELECT count(*) FROM orders"); then
    printf 'Content-Type: text/plain\r\nCache-Control: no-store\r\n\r\nshop v%s, %s orders\n' "$VERSION" "$count"
else
    printf 'Status: 503 Service Unavailable\r\n\r\n'
fi
