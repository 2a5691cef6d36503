# An image with only the static binaries and the public CAs. Build it from the repository's root, after "make packages":
#
#   docker build -f scripts/package/Dockerfile --build-arg ARCHIVE=bin/phonond-VERSION-linux-amd64.tar.gz -t phonond .
#   docker run -v phonond:/data -v ./phonond.yaml:/etc/phonond/phonond.yaml phonond
#
# compose.yaml and kubernetes/ in this directory run clusters of the image.
FROM scratch AS files
ARG ARCHIVE
ADD $ARCHIVE /

FROM scratch
COPY --from=files /phonond-*/bin/ /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/
# The CAs for a mirror without tls.ca. To trust others, name your own file with --build-arg.
ARG CA_BUNDLE=bin/ca-certificates.crt
COPY $CA_BUNDLE /etc/ssl/certs/ca-certificates.crt
# This user owns the volume. Secrets must be readable by this user or group.
COPY --from=files --chown=10001:10001 /phonond-*/data/ /data/
COPY --from=files --chown=10001:10001 /phonond-*/data/ /tmp/
USER 10001:10001
VOLUME /data
EXPOSE 6379 7379 7946 7946/udp 8379 26379
ENTRYPOINT ["/phonond"]
CMD ["server", "--config", "/etc/phonond/phonond.yaml", "--data-dir", "/data"]
