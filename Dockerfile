# Build the image in a clone: docker build -t muster:0.1.0 .

ARG GO_IMAGE=docker.io/library/golang:1.27

FROM ${GO_IMAGE} AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .

# Go takes the revision from .git, and also the version if VERSION is empty.
ARG VERSION=
RUN CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.releaseVersion=${VERSION}" -o /image/usr/local/bin/muster ./cmd/muster

# Health checks and the export of traces need the root certificates. `muster dev` needs /tmp.
RUN mkdir -p /image/etc/ssl/certs /image/usr/share/doc/muster /image/var/lib /data \
 && mkdir -m 1777 /image/tmp \
 && mkdir -m 0700 /data/muster \
 && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ \
 && install -m 0644 LICENSE /image/usr/share/doc/muster/ \
 && scripts/licenses.sh > /image/usr/share/doc/muster/THIRD_PARTY_LICENSES

FROM scratch
LABEL org.opencontainers.image.title="Muster" \
      org.opencontainers.image.description="A distributed service registry with a lightweight service mesh" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /image/ /
COPY --from=build --chown=65532:65532 /data/ /var/lib/
ENV PATH=/usr/local/bin
USER 65532:65532
EXPOSE 7300 7301 7302 7302/udp
ENTRYPOINT ["/usr/local/bin/muster"]
