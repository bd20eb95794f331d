# Two images from this tree; doc/guides/containers.md says how to run them.
#
#   docker build -t flotilla .                                the daemon and the command
#   docker build -t flotilla-extension --target extension .   a base for applications
#
# tests/package/image.py carries out these steps, and knows only the instructions used here.
ARG DEBIAN=trixie

FROM debian:${DEBIAN}-slim AS build
WORKDIR /build/flotilla
# First and alone, so that a change of the sources does not fetch the compiler again.
COPY build-aux/compiler build-aux/
COPY build-aux/install-packages build-aux/
RUN build-aux/install-packages --deb
COPY . .
ARG DEB_BUILD_OPTIONS=noautodbgsym
# For --version, since .git stays outside: --build-arg COMMIT=$(build-aux/commit)
ARG COMMIT=
RUN test -z "$COMMIT" || echo "$COMMIT" >.commit
RUN cp -r packaging/debian . && dpkg-buildpackage --build=binary --no-sign

# The package stays in /packages, for applications that have a base image of their own.
FROM debian:${DEBIAN}-slim AS extension
ARG DEBIAN_FRONTEND=noninteractive
COPY --from=build /build/libsqlite3-mod-flotilla_*.deb /packages/
RUN apt-get update \
    && apt-get install -y --no-install-recommends /packages/*.deb sqlite3 \
    && rm -rf /var/lib/apt/lists/*

FROM extension AS daemon
ARG DEBIAN_FRONTEND=noninteractive
COPY --from=build /build/flotilla_*.deb /packages/
# The user has a fixed number, because volumes outlive images. The two standalone packages keep
# systemd out; ca-certificates is for an archive in S3.
RUN groupadd --gid 7400 flotilla \
    && useradd --uid 7400 --gid 7400 --home-dir /var/lib/flotilla --shell /usr/sbin/nologin flotilla \
    && apt-get update \
    && apt-get install -y --no-install-recommends /packages/flotilla_*.deb tini ca-certificates \
        systemd-standalone-sysusers systemd-standalone-tmpfiles \
    && rm -rf /var/lib/apt/lists/*
# A container's name may not resolve yet when it starts, so the daemon does not bind to it.
ENV FLOTILLA_DIR=/var/lib/flotilla FLOTILLA_LISTEN=0.0.0.0:7400 FLOTILLA_HTTP=0.0.0.0:7401
USER 7400:7400
# In the node's directory, the command finds the cluster and the certificate by itself.
WORKDIR /var/lib/flotilla
VOLUME /var/lib/flotilla
EXPOSE 7400 7401
# The watchdog could not kill a daemon that is process 1.
ENTRYPOINT ["tini", "-s", "--"]
CMD ["flotillad"]
