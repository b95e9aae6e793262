# Images of one static binary. `deploy/image/build` calls this file; its context has `grey`, the scripts and
# root certificates.
ARG BASE=debian:bookworm-slim

# A worker runs the programs of tasks, so that its image has a shell and the usual tools. Init containers use it, too.
FROM ${BASE} AS worker
COPY grey grey-join grey-leave grey-metrics grey-operate /usr/local/bin/
COPY roots.pem /etc/ssl/certs/ca-certificates.crt
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/grey"]

# A server needs only the binary and the roots. This is the last stage, and so the default one.
FROM scratch AS server
COPY grey /usr/local/bin/grey
COPY roots.pem /etc/ssl/certs/ca-certificates.crt
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/grey"]
