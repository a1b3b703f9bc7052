# Builds the manual's site, and checks it in a browser. From main, it also publishes the site on GitHub Pages.
# Only the job `publish` has a token that can write, and that job runs no code of the repository.
# actionlint has checked this file, but it has not run on GitHub yet. CONTRIBUTING.md has the setup.
name: Site

"on":
  push:
    branches: [main]
  pull_request:

permissions: {}

# The runs for main wait for each other, so an older site never replaces a newer one.
concurrency:
  group: site-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  build:
    # The runner's image has Python, Chrome and chromedriver.
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      pages: read  # the site's path
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # tools/site fetches mdBook with micromamba.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # This step fails in a repository without GitHub Pages, so pull requests skip it.
      - uses: actions/configure-pages@v5
        id: pages
        if: ${{ github.event_name == 'push' }}
      - run: tools/site --check --base-path "$BASE_PATH" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --commit "$GITHUB_SHA"
        env:
          BASE_PATH: ${{ github.event_name != 'push' && '/preview' || steps.pages.outputs.base_path }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site

  publish:
    if: ${{ github.event_name == 'push' }}
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write  # proves to GitHub Pages which branch deploys
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v5
        id: deployment
