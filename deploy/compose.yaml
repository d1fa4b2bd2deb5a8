# Three members, and a balancer at 127.0.0.1:5432 and 5433. See docs/containers.md.
x-member: &member
  image: postgres-r
  restart: unless-stopped
  stop_grace_period: 1m
  shm_size: 256m
  environment:
    PGR_PEERS: member1,member2,member3
    PGR_FORM: "true"
    PGR_SECRET: ${PGR_SECRET:?set PGR_SECRET to the output of openssl rand -hex 32}
    POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set POSTGRES_PASSWORD}
    POSTGRES_DB: ${POSTGRES_DB:-app}
    # These may be unset. podman-compose 1.0 takes an empty default, as in ":-}", for text.
    PGR_BACKUP_DIR: ${PGR_BACKUP_DIR}
    PGR_BACKUP_CONFIG: ${PGR_BACKUP_CONFIG}
    PGR_BACKUP_INTERVAL: ${PGR_BACKUP_INTERVAL}
    PGR_BACKUP_TIME: ${PGR_BACKUP_TIME}
    PGR_BACKUP_RETENTION: ${PGR_BACKUP_RETENTION}
    PGR_GROUP: ${PGR_GROUP}
    PGR_RESTORE: ${PGR_RESTORE}
    PGR_RESTORE_TO: ${PGR_RESTORE_TO}

services:
  member1:
    <<: *member
    hostname: member1
    volumes:
      - member1:/var/lib/postgresql
      - backups:/var/lib/pgbackrest
      - ./initdb.d:/docker-entrypoint-initdb.d:ro,z
  member2:
    <<: *member
    hostname: member2
    volumes:
      - member2:/var/lib/postgresql
      - backups:/var/lib/pgbackrest
  member3:
    <<: *member
    hostname: member3
    volumes:
      - member3:/var/lib/postgresql
      - backups:/var/lib/pgbackrest
  balancer:
    image: postgres-r-balancer
    build:
      context: balancer
      dockerfile: Containerfile
    restart: unless-stopped
    ports:
      - 127.0.0.1:${BALANCER_PORT:-5432}:5432
      - 127.0.0.1:${BALANCER_HOST_PORT:-5433}:5433

volumes:
  backups:
  member1:
  member2:
  member3:
