# Based on Debian because the LevelDB binding has no prebuilt binary for musl on arm64.
# The first stage needs the full image's C++ compiler for the patched LevelDB.
FROM node:26-bookworm AS build
WORKDIR /app
COPY package.json package-lock.json .npmrc tsconfig.json tsconfig.build.json ./
RUN npm ci --ignore-scripts
COPY deploy deploy
COPY src src
RUN npm run build && npm run build:leveldb && npm prune --omit=dev --ignore-scripts

FROM node:26-bookworm-slim
ENV NODE_ENV=production MALLOC_ARENA_MAX=2 QUORATE_CONFIG=/etc/quorate/node.yaml QUORATE_LEVELDB=patched
WORKDIR /app
# `npm audit` needs the lock file.
COPY --from=build --chown=root:root /app/package.json /app/package-lock.json ./
COPY --from=build --chown=root:root /app/node_modules node_modules
COPY --from=build --chown=root:root /app/dist dist
COPY LICENSE ./
COPY deploy/node.yaml /etc/quorate/node.yaml
# A named volume takes the owner of the directory that it is mounted on.
RUN ln -s /app/dist/kv/cli/main.js /usr/local/bin/quorate \
  && install -d -o node -g node /var/lib/quorate /etc/quorate/certs
# The user `node`, by number so that Kubernetes can verify runAsNonRoot.
USER 1000:1000
VOLUME /var/lib/quorate
# HTTP, peers and, with QUORATE_LISTEN_REDIS=0.0.0.0:7201, the Redis protocol.
EXPOSE 7001 7101 7201
HEALTHCHECK --interval=15s --timeout=15s --start-period=60s CMD ["quorate", "probe"]
# The exec form receives SIGTERM directly and shuts down gracefully.
ENTRYPOINT ["quorate"]
CMD ["node"]
