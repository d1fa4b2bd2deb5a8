# An image from the Debian package: make deb && podman build -t postgres-r .
FROM debian:12-slim
COPY build/dist/*.deb /tmp/
RUN apt-get update && apt-get install -y /tmp/*.deb && rm -rf /tmp/*.deb /var/lib/apt/lists/*
ENV PATH=/usr/lib/postgres-r/18/bin:$PATH
USER postgres
WORKDIR /var/lib/postgres-r
# A data directory must be there: initdb, or a base backup of a member.
CMD ["postgres", "-D", "/var/lib/postgres-r/main"]
