# Based on Debian because the LevelDB binding has no prebuilt binary for musl on arm64.
FROM node:20-bookworm-slim AS build
WORKDIR /app
COPY package.json package-lock.json .npmrc tsconfig.json tsconfig.build.json ./
RUN npm ci --ignore-scripts
COPY deploy deploy
COPY src src
RUN npm run build && npm prune --omit=dev --ignore-scripts

FROM node:20-bookworm-slim
ENV NODE_ENV=production
WORKDIR /app
COPY --from=build --chown=root:root /app/package.json ./
COPY --from=build --chown=root:root /app/node_modules node_modules
COPY --from=build --chown=root:root /app/dist dist
RUN mkdir -p /var/lib/quorate && chown node:node /var/lib/quorate
USER node
VOLUME /var/lib/quorate
EXPOSE 7001 7101
# The exec-form entry point receives SIGTERM directly and shuts down gracefully.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=2s --start-period=20s \
  CMD ["node", "-e", "fetch('http://127.0.0.1:7001/livez').then(r => process.exit(r.ok ? 0 : 1), () => process.exit(1))"]
ENTRYPOINT ["node", "dist/kv/cli/main.js"]
CMD ["node", "--config", "/etc/quorate/node.yaml"]
