# Builds the archives, the deb and rpm packages and the SBOMs. Run it through make dist, make deb or make rpm, which
# generate the files in bin and set the variables. docs/internals/releases.md describes a release.
version: 2
project_name: mqcluster

# GoReleaser empties this directory. The Makefile copies the results to dist, where other targets' files remain.
dist: bin/goreleaser

# The version is in the source and not in a tag, so to GoReleaser every build is a snapshot. It publishes nothing.
snapshot:
  version_template: "{{ .Env.PACKAGE_VERSION }}"
changelog:
  disable: true
release:
  disable: true
# The Makefile writes the checksums, which also cover the images and the chart.
checksum:
  disable: true

# Each architecture has its own build, so that ARCHES can select it. The flags are the Makefile's, to share its build cache.
builds:
  - &build
    id: amd64
    goarch: [amd64]
    skip: '{{ not (contains .Env.ARCHES "amd64") }}'
    goos: [linux]
    main: ./cmd/mqcluster
    tool: "{{ .Env.GO }}"
    env: [CGO_ENABLED=0]
    flags: [-trimpath, -buildvcs=false]
    ldflags: ["{{ .Env.PROGRAM_LDFLAGS }}"]
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
  - <<: *build
    id: arm64
    goarch: [arm64]
    skip: '{{ not (contains .Env.ARCHES "arm64") }}'

# File names have no version, because scripts and the Terraform modules refer to them.
archives:
  - name_template: "mqcluster_{{ .Arch }}"
    wrap_in_directory: "mqcluster-{{ .Version }}"
    builds_info: {owner: root, group: root, mode: 0755, mtime: "{{ .Env.SOURCE_DATE }}"}
    files:
      - {src: LICENSE, info: &info {owner: root, group: root, mode: 0644, mtime: "{{ .Env.SOURCE_DATE }}"}}
      - {src: NOTICE, info: *info}
      - {src: CHANGELOG*.md, info: *info}
      - {src: bin/copyright, strip_parent: true, info: *info}
      - {src: bin/generated/mqcluster.yaml, strip_parent: true, info: *info}
      - {src: bin/generated/man/*, dst: man, info: *info}
      - {src: bin/generated/completions/*, dst: completions, info: *info}
      - {src: deploy/systemd/*, dst: systemd, info: *info}

nfpms:
  - file_name_template: "mqcluster_{{ .Arch }}"
    formats: [deb, rpm]
    release: "1"
    mtime: "{{ .Env.SOURCE_DATE }}"
    maintainer: "{{ .Env.MAINTAINER }}"
    homepage: https://github.com/mqcluster/mqcluster
    license: Apache-2.0
    section: net
    priority: optional
    description: |-
      highly available MQTT broker
      A broker for MQTT 3.1, 3.1.1 and 5: three or more equal nodes, each of which
      serves every client. A QoS 1 or 2 message is acknowledged when a majority of the
      nodes has it on disk, so any one of them may fail.
    contents:
      - {src: bin/generated/mqcluster.yaml, dst: /etc/mqcluster/mqcluster.yaml, type: config|noreplace, file_info: &file {mode: 0644, mtime: "{{ .Env.SOURCE_DATE }}"}}
      - {src: deploy/systemd/mqcluster.sysusers, dst: /usr/lib/sysusers.d/mqcluster.conf, file_info: *file}
      - {src: bin/generated/man/*, dst: /usr/share/man/man1/, file_info: *file}
      - {src: bin/generated/completions/mqcluster.bash, dst: /usr/share/bash-completion/completions/mqcluster, file_info: *file}
      - {src: bin/generated/completions/mqcluster.fish, dst: /usr/share/fish/vendor_completions.d/mqcluster.fish, file_info: *file}
      - {src: CHANGELOG.md, dst: /usr/share/doc/mqcluster/CHANGELOG.md, file_info: *file}
      - {src: CHANGELOG.zh-CN.md, dst: /usr/share/doc/mqcluster/CHANGELOG.zh-CN.md, file_info: *file}

      - {packager: deb, src: deploy/systemd/mqcluster.service, dst: /lib/systemd/system/mqcluster.service, file_info: *file}
      - {packager: deb, src: bin/generated/completions/mqcluster.zsh, dst: /usr/share/zsh/vendor-completions/_mqcluster, file_info: *file}
      - {packager: deb, src: bin/generated/changelog.Debian.gz, dst: /usr/share/doc/mqcluster/changelog.Debian.gz, file_info: *file}
      - {packager: deb, src: bin/copyright, dst: /usr/share/doc/mqcluster/copyright, file_info: *file}

      - {packager: rpm, src: deploy/systemd/mqcluster.service, dst: /usr/lib/systemd/system/mqcluster.service, file_info: *file}
      - {packager: rpm, src: deploy/systemd/mqcluster.preset, dst: /usr/lib/systemd/system-preset/80-mqcluster.preset, file_info: *file}
      - {packager: rpm, src: bin/generated/completions/mqcluster.zsh, dst: /usr/share/zsh/site-functions/_mqcluster, file_info: *file}
      - {packager: rpm, src: bin/copyright, dst: /usr/share/licenses/mqcluster/copyright, type: license, file_info: *file}
      - {packager: rpm, dst: /usr/share/licenses/mqcluster, type: dir, file_info: &dir {mode: 0755, mtime: "{{ .Env.SOURCE_DATE }}"}}
      - {packager: rpm, dst: /usr/share/doc/mqcluster, type: dir, file_info: *dir}
      - {packager: rpm, dst: /etc/mqcluster, type: dir, file_info: *dir}
    overrides:
      deb:
        dependencies: [systemd | systemd-standalone-sysusers | systemd-sysusers]
        scripts:
          postinstall: deploy/packages/debian/postinst
          preremove: deploy/packages/debian/prerm
          postremove: deploy/packages/debian/postrm
      rpm:
        # RHEL 8 has systemd 239.
        dependencies: [/bin/sh, coreutils, systemd >= 239]
        scripts:
          postinstall: deploy/packages/rpm/post
          preremove: deploy/packages/rpm/preun
          postremove: deploy/packages/rpm/postun
    rpm:
      buildhost: localhost

# Syft reads the list of modules from the binary, and needs no network.
sboms:
  - artifacts: binary
    documents: ["mqcluster_{{ .Arch }}.spdx.json"]
    cmd: syft
    args: [scan, "file:$artifact", --source-name, mqcluster, --source-version, "{{ .Version }}", --output, "spdx-json=$document"]
    env: [SYFT_CHECK_FOR_APP_UPDATE=false]
