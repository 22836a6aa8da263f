name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/check.yml

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The binary runs with the C library that it was built with, or a newer one.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: packaging/build packages
      - run: sha256sum meridian* >SHA256SUMS
        working-directory: packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages

  draft:
    needs: [check, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
