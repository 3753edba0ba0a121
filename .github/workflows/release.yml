name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: |
          version=$(jq -r .version package.json)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but package.json has version $version"
            exit 1
          fi

  check:
    needs: version
    uses: ./.github/workflows/full.yml

  audit:
    needs: version
    uses: ./.github/workflows/audit.yml

  # A binary loads only on systems that are at least as new as the one that built it. AlmaLinux 8 has the oldest glibc
  # and libstdc++ that Node.js supports.
  leveldb:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container: almalinux:8
    timeout-minutes: 20
    steps:
      - run: dnf install -y gcc-c++ git
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - run: npm ci && npm run build:leveldb
      - run: QUORATE_LEVELDB=patched npx vitest run test/kv/storage/engine test/contract/state-engine
      - uses: actions/upload-artifact@v4
        with:
          name: leveldb-${{ matrix.runner }}
          path: dist/leveldb/prebuilds

  publish:
    needs: [check, audit, leveldb]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/setup-python@v6
        with:
          python-version: '3.15'
      - run: echo "VERSION=${GITHUB_REF_NAME#v}" >> "$GITHUB_ENV"
      - run: npm ci --ignore-scripts
      - uses: actions/download-artifact@v5
        with:
          pattern: leveldb-*
          path: dist/leveldb/prebuilds
          merge-multiple: true
      # Finds those binaries up to date, and packs them.
      - run: npm run release
      - name: Build the image
        run: |
          image="quorate-image-$VERSION-amd64.tar.gz"
          docker build -f deploy/Dockerfile -t "quorate:$VERSION" .
          cd release
          docker save "quorate:$VERSION" | gzip > "$image"
          sha256sum "$image" >> SHA256SUMS
        # Naming the shell turns on pipefail.
        shell: bash
      - name: Try the server's package and the image
        run: |
          npm install --global "./release/quorate-$VERSION.tgz"
          test "$(quorate --version)" = "$VERSION"
          test "$(docker run --rm "quorate:$VERSION" --version)" = "$VERSION"
      - name: Publish, with the version's section of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        # The section's links are relative to the repository, which a release page is not.
        run: |
          awk -v version="$VERSION" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md |
            sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" > "$RUNNER_TEMP/notes.md"
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --title "Quorate $VERSION" --notes-file "$RUNNER_TEMP/notes.md"
