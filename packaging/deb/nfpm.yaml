# The Debian package. .ci/dist sets the variables.
name: hawser
arch: ${ARCH}
version: ${DEB_VERSION}
version_schema: none
section: database
priority: optional
maintainer: The Hawser authors
description: |
  Distributed key-value store with etcd's v3 API
  Hawser splits its keyspace into ranges, each replicated by its own Raft group.
depends:
  - passwd
contents:
  - {src: "${STAGE}/hawser", dst: /usr/bin/hawser, expand: true}
  # If a release changes this file, dpkg stops the upgrade and asks everyone who has edited it.
  - {src: "${STAGE}/hawser.yaml", dst: /etc/hawser/hawser.yaml, type: config|noreplace, expand: true}
  - {src: "${STAGE}/hawser.service", dst: /usr/lib/systemd/system/hawser.service, expand: true}
  - {src: "${STAGE}/hawser-proxy.service", dst: /usr/lib/systemd/system/hawser-proxy.service, expand: true}
  - {src: "${STAGE}/completions/hawser.bash", dst: /usr/share/bash-completion/completions/hawser, expand: true}
  - {src: "${STAGE}/completions/hawser.zsh", dst: /usr/share/zsh/vendor-completions/_hawser, expand: true}
  - {src: "${STAGE}/completions/hawser.fish", dst: /usr/share/fish/vendor_completions.d/hawser.fish, expand: true}
  - {src: "${STAGE}/README.md", dst: /usr/share/doc/hawser/README.md, expand: true}
  - {src: "${STAGE}/SECURITY.md", dst: /usr/share/doc/hawser/SECURITY.md, expand: true}
  - {src: "${STAGE}/sbom.cdx.json", dst: /usr/share/doc/hawser/sbom.cdx.json, expand: true}
  - {src: "${STAGE}/docs", dst: /usr/share/doc/hawser/docs, type: tree, expand: true}
  - {src: "${STAGE}/LICENSE.uPlot", dst: /usr/share/doc/hawser/LICENSE.uPlot, expand: true}
  - {src: "${STAGE}/licenses", dst: /usr/share/doc/hawser/licenses, type: tree, expand: true}
  - {src: "${STAGE}/monitoring", dst: /usr/share/hawser/monitoring, type: tree, expand: true}
scripts:
  postinstall: packaging/deb/postinst
  preremove: packaging/deb/prerm
  postremove: packaging/deb/postrm
