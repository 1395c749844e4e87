# A stand-in for your web service. Its page shows its version, and the length of the password that it was given.
FROM busybox
ARG VERSION
ENV VERSION=$VERSION
CMD mkdir -p /www && echo "shop v$VERSION, password of ${#DB_PASSWORD} characters" > /www/index.html; \
    trap exit TERM; httpd -f -v -p 8080 -h /www & wait
