# Builds the packages of both architectures for a tag, and keeps them as an artifact of the run. A person then publishes them, so
# the build scripts of the dependencies never get a token that can write.
# actionlint has checked this file, but it has not run on GitHub yet.
name: Packages

"on":
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag fits the version
        run: |
          version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version" >&2
            exit 1
          fi
      - name: Prepare Debian
        run: |
          apt-get update
          # The program contains glibc, so it must get Debian's latest repairs.
          apt-get install --yes --no-install-recommends libc6-dev python3-venv
          rustup component add llvm-tools
          rustup target add aarch64-unknown-linux-gnu
          # The checkout belongs to the runner's user. Without this line, the program could not name its commit.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: tools/package --arch amd64 --arch arm64
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - name: Check the packages
        working-directory: target/package-files
        run: |
          ../../tools/release/licenses verify raftkv-*/share/raftkv/licenses/sbom.cdx.json
          ../../tools/release/arm64 cluster raftkv-*-aarch64/bin/raftkv raftkv-*-x86_64/bin/raftkv
      - uses: actions/upload-artifact@v7
        with:
          name: raftkv-${{ github.ref_name }}
          path: |
            target/package-files/*.deb
            target/package-files/*.tar.gz
            target/package-files/*.oci.tar
            target/package-files/SHA256SUMS
          if-no-files-found: error
