# Builds the image of the node. Run this in the root of the repository:
#
#   docker build -t peat-mesh-node:latest -f deploy/Dockerfile .
#
# docs/deployment.md describes how to build behind an air gap. Works with BuildKit and with the older builder.

# This tag follows the patch releases of Rust 1.100. For a repeatable build, add the digest that
# `docker buildx imagetools inspect rust:1.100-bookworm` prints.
ARG BUILDER_IMAGE=rust:1.100-bookworm
# Pinned by digest, so that every build ships the same base image. `docker buildx imagetools inspect debian:bookworm-slim`
# prints the current digest.
ARG RUNTIME_IMAGE=debian:bookworm-slim@sha256:734a72b3d6142a71993b4bc580ca01d8ca687f77a2c422d96a961d3376b179bc

# Installs the packages that a node needs. On its own, this is a runtime image for an air gap.
FROM ${RUNTIME_IMAGE} AS packages
RUN if ! { command -v tini && command -v curl && test -s /etc/ssl/certs/ca-certificates.crt; } > /dev/null; then \
        apt-get update \
        && apt-get install -y --no-install-recommends ca-certificates curl tini \
        && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/*; \
    fi

# Removes programs that install packages, mount disks or log users in. dpkg removes them, so that its package list
# stays correct for scanners. It ignores dependencies, because ca-certificates needs some tools (debconf, openssl)
# only for its configuration.
FROM packages AS runtime
RUN groupadd --gid 65532 peat \
    && useradd --key UID_MAX=65532 --uid 65532 --gid peat --home-dir /data --no-create-home --shell /bin/false peat \
    && purge='dpkg --purge --force-depends --force-remove-essential --force-remove-protected' \
    && $purge adduser apt bsdutils debian-archive-keyring e2fsprogs gpgv libapt-pkg6.0 libblkid1 libdb5.3 libext2fs2 \
        libmount1 libpam-modules libpam-modules-bin libpam-runtime libpam0g libsasl2-modules-db libseccomp2 \
        libsemanage-common libsemanage2 libsepol2 libsmartcols1 libss2 libstdc++6 libsystemd0 libudev1 libxxhash0 login \
        logsave mount openssl passwd tzdata util-linux util-linux-extra \
    # Last, because the removal of the others needs them.
    && $purge debconf init-system-helpers perl-base \
    # Libraries that only the removed packages have needed, and those with which dpkg unpacks packages.
    && $purge libaudit-common libaudit1 libbz2-1.0 libcap-ng0 libcap2 libcrypt1 libgcrypt20 libgpg-error0 liblz4-1 liblzma5 libuuid1 \
    # Tables for old character sets, which only iconv uses.
    && rm -rf /usr/lib/*-linux-gnu/gconv \
    # Libraries that no program here loads, a second copy of tini, and what only the installation of packages needs.
    && (cd /usr/lib/*-linux-gnu && rm -f libBrokenLocale.so.1 libbrotlienc.so* libc_malloc_debug.so* libmemusage.so libmvec.so* \
        libnsl.so.1 libnss_compat.so.2 libnss_hesiod.so.2 libpcprofile.so \
        engines-3/afalg.so engines-3/loader_attic.so engines-3/padlock.so krb5/plugins/preauth/spake.so ossl-modules/legacy.so) \
    && (cd /usr/bin && rm -f dpkg-deb dpkg-divert dpkg-split dpkg-statoverride dpkg-trigger localedef tini-static update-alternatives) \
    && (cd /usr/sbin && rm -f dpkg-fsys-usrunmess iconvconfig ldconfig rmt rmt-tar start-stop-daemon update-passwd zic) \
    && (cd /var/lib/dpkg && rm -f available status-old info/*.config info/*.symbols info/*.templates info/*inst info/*rm) \
    # Manuals and changelogs. The licenses stay, and identical ones become links to one copy.
    && find /usr/share/doc -type f ! -name copyright -delete \
    && find /usr/share/doc -type f -exec sha256sum {} + | sort \
        | awk '$1 == hash { print first, $2; next } { hash = $1; first = $2 }' | xargs -r -n 2 ln -sf \
    && rm -rf /usr/share/bug /usr/share/lintian /usr/share/man /usr/share/polkit-1 /usr/share/zsh \
    && rm -rf /etc/apt /var/cache/apt /var/cache/debconf /var/lib/apt /var/log/* /tmp/* /etc/*- \
    && mkdir -p /data

# Keeps only what the dependencies follow from: the manifests, the lock file, and the root files of libraries and
# programs, which are emptied.
FROM ${BUILDER_IMAGE} AS manifests
WORKDIR /src
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock \
        ! -path '*/src/lib.rs' ! -path '*/src/main.rs' ! -path '*/src/bin/*.rs' -delete \
    && for root in $(find . -name '*.rs'); do echo 'fn main() {}' > "$root"; done \
    && find . -type d -empty -delete

# Downloads the crates. On its own, this is a builder image for an air gap.
FROM ${BUILDER_IMAGE} AS crates
WORKDIR /src
COPY --from=manifests /src .
ARG CARGO_NET_OFFLINE=false
RUN cargo fetch --locked --target "$(rustc -vV | sed -n 's/^host: //p')"

# Compiles the dependencies. Docker repeats this step only when a manifest changes, not when a source file changes.
FROM crates AS builder
# Cargo reads these variables. Without link-time optimization (`off`), the build takes less memory, and the image is larger.
ARG CARGO_PROFILE_IMAGE_OPT_LEVEL=s
ARG CARGO_PROFILE_IMAGE_LTO=fat
RUN cargo build --locked --offline --profile image --bin peat-mesh-node \
    && rm -rf src crates/*/src
COPY . .
# Cargo compares times, and a source file can be older than the empty file that it replaces.
# The linker for x86-64 can merge equal functions and pack addresses, which makes the program smaller.
RUN find src crates -name '*.rs' -exec touch {} + \
    && if [ "$(uname -m)" = x86_64 ]; then set -- -C link-arg=-Wl,--icf=all,-z,pack-relative-relocs; fi \
    && cargo rustc --locked --offline --profile image --bin peat-mesh-node -- "$@"

# Debian is one layer, without the files that were removed above.
FROM scratch
COPY --from=runtime / /
# A copy between stages does not always keep owners.
RUN chown 65532:65532 /data
COPY --from=builder /src/target/image/peat-mesh-node /usr/local/bin/
COPY LICENSE THIRD-PARTY-NOTICES /usr/share/doc/peat-mesh-node/

ARG VERSION=0.8.0
ARG REVISION=unknown
LABEL org.opencontainers.image.title="peat-mesh-node" \
    org.opencontainers.image.description="Syncs JSON documents and files between machines, without a central server" \
    org.opencontainers.image.licenses="Apache-2.0" \
    org.opencontainers.image.version="${VERSION}" \
    org.opencontainers.image.revision="${REVISION}"

ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    PEAT_BROKER_BIND=0.0.0.0 \
    PEAT_DATA_DIR=/data
USER 65532:65532
VOLUME /data
EXPOSE 8081/tcp 11204/udp
STOPSIGNAL SIGTERM
# 0.0.0.0 and :: include 127.0.0.1. Any other IPv6 address needs brackets.
# The check of a large store after a crash must not count as a failure. The first success ends the start period.
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h --retries=3 CMD \
    bind="$PEAT_BROKER_BIND"; \
    case "$bind" in 0.0.0.0 | ::) bind=127.0.0.1 ;; *:*) bind="[$bind]" ;; esac; \
    exec curl -fsS -o /dev/null --noproxy '*' "http://$bind:${PEAT_BROKER_PORT:-8081}/api/v1/health"
ENTRYPOINT ["/usr/bin/tini", "--", "/usr/local/bin/peat-mesh-node"]
