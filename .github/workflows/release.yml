name: release
on:
  push:
    tags: ['v[0-9]*']
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: 0
  # HOST/OWNER. Without it, the image and the chart are only attached to the release.
  REGISTRY: ${{ vars.REGISTRY }}
defaults:
  run:
    shell: bash
jobs:
  chart:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "::error::the tag $GITHUB_REF_NAME is not the version in Cargo.toml" && exit 1; }
      - run: server/packaging/helm/tests/run.py quick
      - run: IMAGE="${REGISTRY:+$REGISTRY/holdfast}" server/packaging/build chart
      - uses: actions/upload-artifact@v4
        with:
          name: chart
          path: target/package/*.tgz
          if-no-files-found: error

  checks:
    needs: chart
    uses: ./.github/workflows/checks.yml

  programs:
    needs: chart
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: sudo apt-get update && sudo apt-get install --yes musl-tools podman
      - run: cargo install --locked cargo-auditable@0.7.7
      - run: for what in binary deb image; do server/packaging/build "$what"; done
      - run: server/packaging/check
      - run: |
          version=${GITHUB_REF_NAME#v}
          mkdir target/files
          cp target/package/*.deb target/files
          tar -czf "target/files/holdfast-$version-linux-${{ matrix.architecture }}.tar.gz" \
            --owner=0 --group=0 LICENSE -C target/package holdfast
          podman save --output "target/files/holdfast-$version-image-${{ matrix.architecture }}.tar" "holdfast:$version"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: target/files
          if-no-files-found: error

  # Only this job may write. It runs no code of the repository or of its dependencies.
  publish:
    needs: [checks, programs]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum holdfast* >SHA256SUMS
      - name: Push the image and the chart
        if: vars.REGISTRY != ''
        env:
          LOGIN: ${{ secrets.REGISTRY_USER }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v}
          podman login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"
          podman manifest create both
          for file in holdfast-*-image-*.tar; do podman manifest add both "docker-archive:$PWD/$file"; done
          podman manifest push --all --digestfile digest both "docker://$REGISTRY/holdfast:$version"
          helm registry login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"
          helm push holdfast-*.tgz "oci://$REGISTRY/charts"
          cat >notes <<END
          - Image: \`$REGISTRY/holdfast:$version@$(cat digest)\`
          - Chart: \`helm install holdfast oci://$REGISTRY/charts/holdfast --version $version\`
          END
      - name: Create the release
        run: |
          echo '- SHA256SUMS has the checksums of all files.' >>notes
          gh release create "$GITHUB_REF_NAME" holdfast* SHA256SUMS --verify-tag --notes-file notes \
            --prerelease=${{ contains(github.ref_name, '-') }}
