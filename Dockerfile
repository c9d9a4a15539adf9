FROM --platform=$BUILDPLATFORM golang:1.26 AS build
ARG BUILDARCH TARGETOS TARGETARCH
RUN if [ "$TARGETARCH" != "$BUILDARCH" ]; then case $TARGETARCH in amd64 | arm64) \
      apt-get update && apt-get install -y --no-install-recommends crossbuild-essential-$TARGETARCH ;; esac; fi
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN .ci/binary ${TARGETOS:-linux}/${TARGETARCH:-$(go env GOARCH)} /out/hawser \
 && mkdir -p /out/data /out/root/usr/local/bin && mkdir -m 1777 /out/root/tmp \
 && ln -s ../../bin/hawser /out/root/usr/local/bin/etcd \
 && CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -C tests/support/etcd -trimpath -ldflags '-s -w' \
      -o /out/root/usr/local/bin/etcdctl go.etcd.io/etcd/etcdctl/v3

FROM scratch
# COPY keeps the mode of a directory only if it is inside the source.
COPY --from=build /out/root/ /
COPY --from=build /out/hawser /usr/bin/hawser
# Object storage is reached over HTTPS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY packaging/licenses /usr/share/doc/hawser/licenses
COPY proxy/console/static/uplot/LICENSE /usr/share/doc/hawser/LICENSE.uPlot
COPY --from=build --chown=65532:65532 /out/data /var/lib/hawser
COPY --from=build --chown=65532:65532 /out/data /var/lib/etcd
COPY --from=build --chown=65532:65532 /out/data /etcd-data
ENV PATH=/usr/local/bin:/usr/bin HAWSER_IMAGE_DATA_DIR=/var/lib/hawser/data
USER 65532:65532
VOLUME /var/lib/hawser
EXPOSE 2379 2380
ENTRYPOINT ["/usr/bin/hawser"]
CMD ["--image-defaults"]
