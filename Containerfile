# `make image` builds this, in a folder with one package, deploy/entrypoint and scripts/pgbackrest.
ARG BASE=debian:12-slim
FROM $BASE AS pgbackrest
COPY pgbackrest /tmp/
RUN apt-get update && /tmp/pgbackrest /built

FROM $BASE
# The ids of PostgreSQL's official image.
RUN groupadd -r -g 999 postgres && \
    useradd -r -u 999 -g postgres -d /var/lib/postgresql -s /bin/bash postgres && \
    install -d -o postgres -g postgres -m 1777 /var/lib/postgresql /run/postgresql && \
    install -d -o postgres -g postgres -m 750 /var/lib/pgbackrest && \
    mkdir /docker-entrypoint-initdb.d
COPY postgres-r.deb /tmp/
ARG LOCALES=en_US
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y /tmp/postgres-r.deb locales xz-utils zstd \
        bzip2 ca-certificates libpq5 libssh2-1 libxml2 lz4 && \
    for name in en_US $LOCALES; do echo "$name.UTF-8 UTF-8"; done | sort -u >/etc/locale.gen && \
    locale-gen && apt-get clean && rm -rf /tmp/postgres-r.deb /var/lib/apt/lists/*
COPY --from=pgbackrest /built/pgbackrest /usr/local/bin/
COPY entrypoint /usr/local/bin/docker-entrypoint.sh
ENV PATH=/usr/lib/postgres-r/18/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    LANG=en_US.UTF-8 \
    PGDATA=/var/lib/postgresql/18/docker \
    PGR_USER=postgres \
    PGR_HEALTH=0.0.0.0:8008 \
    PGR_INIT_SCRIPTS=/docker-entrypoint-initdb.d
VOLUME /var/lib/postgresql
EXPOSE 5432 7501 8008
# A fast shutdown, also if the server itself is the first process.
STOPSIGNAL SIGINT
HEALTHCHECK --interval=5s --timeout=15s --start-period=10m CMD pgr wait --timeout 0
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
