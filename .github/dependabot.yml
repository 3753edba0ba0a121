version: 2

updates:
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    # Most malicious releases are withdrawn within days. Security updates do not wait.
    cooldown:
      default-days: 7
    # A package joins the first group that matches. Other major versions get a pull request each.
    groups:
      # Our code relies on details of these versions, so an update needs a review of its own.
      level:
        patterns: [level, classic-level, abstract-level]
      lua:
        patterns: [lua-redis-wasm]
      # These packages require matching versions of each other.
      opentelemetry:
        patterns: ['@opentelemetry/*']
      production:
        dependency-type: production
        update-types: [minor, patch]
      development:
        dependency-type: development
        update-types: [minor, patch]
    ignore:
      # The types are those of the oldest supported Node.js.
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major']
      # The client is tested against this old version.
      - dependency-name: opentelemetry-api-1.8

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ['*']
