# Tests a tag such as v0.13.0, builds its packages, images, chart and manual, and attaches them to a draft release. See docs/releasing.md.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: write

env:
  NPM_NAMES_OWNED: ${{ vars.NPM_NAMES_OWNED }}

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 360
    env:
      IMAGE: ${{ vars.IMAGE || 'milena' }}
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: ./.github/actions/scripting

      - name: Compare the tag with the versions
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml
          grep -qxF "version: $version" deploy/helm/milena/Chart.yaml
          grep -qxF "appVersion: $version" deploy/helm/milena/Chart.yaml
          echo "VERSION=$version" >>"$GITHUB_ENV"

      # The container below must not reuse artifacts that were linked against this host's glibc, and it needs their disk space.
      - name: Run the tests
        env:
          CARGO_TARGET_DIR: ${{ runner.temp }}/test-target
        run: |
          rustup toolchain install
          cargo xtask test
          rm -rf "$CARGO_TARGET_DIR"

      - name: Build the manual and the chart
        if: matrix.architecture == 'amd64'
        run: |
          name=milena-$VERSION-manual
          docs/build "$RUNNER_TEMP/$name"
          mkdir -p target/package
          tar --create --gzip --owner=0 --group=0 --sort=name --file "target/package/$name.tar.gz" --directory "$RUNNER_TEMP" "$name"
          helm package deploy/helm/milena --destination target/package

      # The packages need a glibc at least as new as the one that they are linked against, which is 2.28 in this container.
      - name: Build the packages
        run: |
          rustup component add llvm-tools
          docker run --rm --volume "$PWD:/source" --workdir /source --user "$(id -u):$(id -g)" \
            --volume "$HOME/.cargo:/cargo" --volume "$HOME/.rustup:/rustup" --env CARGO_HOME=/cargo --env RUSTUP_HOME=/rustup \
            "quay.io/pypa/manylinux_2_28_$(uname -m)" sh -ec 'PATH=/cargo/bin:$PATH; cargo xtask release'
          cargo xtask package --milena target/released/*/dist/milena
          find target/package -name '*.whl' | grep -E 'manylinux_2_(1[0-9]|2[0-8])_'
          tests/wrappers/run --no-recipes --milena target/released/*/dist/milena

      - name: Build the image from the packaged binary
        run: |
          mkdir target/image
          tar --extract --file target/package/milena-*-linux.tar.gz --directory target/image --strip-components=2 --wildcards '*/bin/milena'
          docker buildx build --load --build-context binary=target/image --tag "$IMAGE:$VERSION" .
          docker save "$IMAGE:$VERSION" | gzip >"target/package/milena-$VERSION-image-$ARCHITECTURE.tar.gz"

      - name: Try the image
        run: |
          docker run --detach --name node "$IMAGE:$VERSION"
          timeout 60 sh -c 'until docker exec node milena healthcheck | grep "is serving"; do sleep 1; done'
          docker exec node kafka-topics.sh --bootstrap-server localhost:9092 --create --topic release
          docker stop node

      - name: Push the image
        if: vars.IMAGE != ''
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | docker login --username "$REGISTRY_USER" --password-stdin "${IMAGE%%/*}"
          docker tag "$IMAGE:$VERSION" "$IMAGE:$VERSION-$ARCHITECTURE"
          docker push "$IMAGE:$VERSION-$ARCHITECTURE"

      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.architecture }}
          path: |
            target/package/milena*
            !target/package/milena-kafka-[0-9]*.tgz

  # It has no profile-guided optimization, because the benchmark that trains it needs Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 180
    env:
      # The wheel's tag names this version. Without the variable, the C code is compiled for the runner's.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: ./.github/actions/scripting

      - name: Build and test the wheel and the npm package
        run: |
          rustup toolchain install
          cargo build --locked --profile dist --package milena
          tests/wrappers/run --no-recipes --milena target/dist/milena
          deploy/package-wrappers target/dist/milena target/package

      - uses: actions/upload-artifact@v6
        with:
          name: macos
          path: |
            target/package/milena*
            !target/package/milena-kafka-[0-9]*.tgz

  release:
    needs: [build, macos]
    if: ${{ !cancelled() && needs.build.result == 'success' }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: ./.github/actions/scripting

      - uses: actions/download-artifact@v7
        with:
          path: target/package
          merge-multiple: true

      - name: Write the npm package for the platforms that were built
        run: deploy/package-wrappers --npm-only "${GITHUB_REF_NAME#v}" target/package

      - name: Give both images one tag
        if: vars.IMAGE != ''
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          tag=$IMAGE:${GITHUB_REF_NAME#v}
          printenv REGISTRY_PASSWORD | docker login --username "$REGISTRY_USER" --password-stdin "${IMAGE%%/*}"
          docker buildx imagetools create --tag "$tag" "$tag-amd64" "$tag-arm64"

      - name: Create the draft release
        working-directory: target/package
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- milena* >SHA256SUMS
          title="Milena ${GITHUB_REF_NAME#v}"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$title" --notes "See CHANGELOG.md." milena* SHA256SUMS
