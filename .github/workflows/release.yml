# A tag publishes a release. A start by hand is a rehearsal: it builds and checks everything, and publishes nothing.
name: release
on:
  push:
    tags: ['v[0-9]*']
  workflow_dispatch:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: 0
  # HOST/OWNER. Another registry than the repository's own needs the secrets REGISTRY_USER and REGISTRY_PASSWORD.
  REGISTRY: ${{ vars.REGISTRY || format('ghcr.io/{0}', github.repository_owner) }}
defaults:
  run:
    shell: bash
jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - if: github.event_name == 'push'
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "::error::the tag $GITHUB_REF_NAME is not the version in Cargo.toml" && exit 1; }

  checks:
    needs: version
    uses: ./.github/workflows/checks.yml

  files:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # The release appears without the files for arm64 if they fail.
    continue-on-error: ${{ matrix.architecture == 'arm64' }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - run: sudo apt-get update && sudo apt-get install --yes musl-tools podman
      - run: command -v helm || sudo snap install helm --classic
      - run: cargo install --locked cargo-auditable@0.7.7
      # The step's own limit ends a build that hangs as a failure. The job's limit would cancel the release.
      - run: IMAGE="${REGISTRY,,}/holdfast" server/packaging/release
        timeout-minutes: 90
      # The chart is the same for all architectures.
      - if: matrix.architecture != 'amd64'
        run: rm target/package/release/*.tgz
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: ${{ matrix.architecture }}
          path: target/package/release/holdfast*
          if-no-files-found: error

  # Only this job may write. It runs no code of the repository or of its dependencies.
  publish:
    needs: [checks, files]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
      attestations: write
      id-token: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          merge-multiple: true
      - name: Collect the files, and log in
        env:
          LOGIN: ${{ secrets.REGISTRY_USER || github.actor }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
        run: |
          sha256sum holdfast* | tee SHA256SUMS
          podman manifest create all
          for file in holdfast-*-image-*.tar; do podman manifest add all "docker-archive:$PWD/$file"; done
          # The attestations read docker's login, and podman reads it too.
          docker login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"
      - name: Push the image and the chart
        id: push
        if: github.event_name == 'push'
        run: |
          version=${GITHUB_REF_NAME#v} registry=${REGISTRY,,}
          podman manifest push --all --digestfile digest all "docker://$registry/holdfast:$version"
          helm push holdfast-*.tgz "oci://$registry/charts" 2>&1 | tee pushed
          printf '%s\n' "registry=$registry" "image=$(cat digest)" "chart=$(sed -n 's/^Digest: //p' pushed)" >>"$GITHUB_OUTPUT"
          cat >notes <<END
          - Changes: $GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md
          - Image: \`$registry/holdfast:$version@$(cat digest)\`
          - Chart: \`helm install holdfast oci://$registry/charts/holdfast --version $version\`
          - Check a file with SHA256SUMS, or with \`gh attestation verify FILE --repo $GH_REPO\`.
          END
      # GitHub attests only for public repositories.
      - if: github.event_name == 'push' && !github.event.repository.private
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-checksums: SHA256SUMS
      - if: github.event_name == 'push' && !github.event.repository.private
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.push.outputs.registry }}/holdfast
          subject-digest: ${{ steps.push.outputs.image }}
          push-to-registry: true
      - if: github.event_name == 'push' && !github.event.repository.private
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.push.outputs.registry }}/charts/holdfast
          subject-digest: ${{ steps.push.outputs.chart }}
          push-to-registry: true
      - name: Create the release
        if: github.event_name == 'push'
        run: |
          gh release create "$GITHUB_REF_NAME" holdfast* SHA256SUMS --verify-tag --notes-file notes \
            --prerelease=${{ contains(github.ref_name, '-') }}
