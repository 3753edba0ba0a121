/**
 * What the builds for Node.js share. They bundle our own sources and load libraries from `node_modules`, where users
 * can list, audit and patch them.
 */
import { isBuiltin } from 'node:module';
import { isAbsolute } from 'node:path';
import type { Plugin } from 'esbuild';

/** Bundled because we depend on details of one version. */
const LUA_ENGINE = 'lua-redis-wasm';

/** Leaves the `declared` packages out of the bundle. Fails the build if it uses any other package but the Lua engine. */
export const externalPackages = (declared: readonly string[]): Plugin => ({
  name: 'external-packages',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^[@a-z]/ }, ({ path, kind }) => {
      // An absolute path on Windows can begin with a lowercase drive letter.
      if (kind === 'entry-point' || isAbsolute(path) || path === LUA_ENGINE) return undefined;
      if (isBuiltin(path) || declared.some((name) => `${path}/`.startsWith(`${name}/`))) return { external: true };
      return { errors: [{ text: `${path} is not among the package's dependencies` }] };
    });
    // A relative path can also lead into a package.
    onLoad({ filter: /node_modules/ }, ({ path }) =>
      path.includes(LUA_ENGINE) ? undefined : { errors: [{ text: `${path} must not be bundled` }] },
    );
  },
});
