/**
 * Writes the client's type declarations so that they need no other package. The API's types are inferred from zod
 * schemas, and zod and `@types/node` together are many times the size of the client.
 */
import { readFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';
import { tsc } from './tsc.ts';
import { writeChanged } from './write-changed.ts';

const ROOT = join(import.meta.dirname, '../..');
/** The `outDir` of tsconfig.build.json. */
const EMITTED = join(ROOT, 'dist/.types');
const PACKAGE = join(ROOT, 'dist/kv/client');

const API_IMPORT = /^((?:import|export) (?:type )?\{([^}]*)\} from )'(?:\.\.\/)+(api\/[^']+)';$/gm;
const SPECIFIER = /(?:^(?:import|export) .* from |\bimport\()['"]([^'"]+)['"]/gm;

/**
 * The compiler prints an inferred type in full if it has no name. An object type loses its name by being mapped, and a
 * union by having each member wrapped in a tuple and unwrapped again.
 */
const EXPAND = `
  type Plain<T> = Wrapped<T>[0];
  type Wrapped<T> = T extends Uint8Array ? [T] : T extends object ? [{ [K in keyof T]: Plain<T[K]> }] : [T];
  declare function expand<T>(): Plain<T>;`;

/** The declarations that the entry point depends on, by path. */
const files = new Map<string, string>();
/** For each type that they import from `src/kv/api`, its module. */
const apiTypes = new Map<string, string>();

function withPortableBuffer(text: string, toRoot: string): string {
  if (!/\bBuffer\b/.test(text)) return text;
  return `import type { Buffer } from '${toRoot}/buffer.js';\n${text.replaceAll('Buffer<ArrayBufferLike>', 'Buffer')}`;
}

function collect(path: string): void {
  if (files.has(path)) return;
  const emitted = readFileSync(join(EMITTED, 'kv/client', path), 'utf8');
  const toRoot = posix.relative(dirname(path), '.') || '.';
  const text = emitted
    .replace(API_IMPORT, (_, statement: string, names: string, module: string) => {
      for (const [name] of names.matchAll(/\b[A-Z]\w*/g)) apiTypes.set(name, module);
      return `${statement}'${toRoot}/api.js';`;
    })
    // Private fields make a class incompatible with its copy in another package. The client of an embedded cluster,
    // which the server's package declares, could then not be passed to code that uses `quorate-client`.
    .replace(/^ *#private;\n/gm, '');
  files.set(path, withPortableBuffer(text, toRoot).replaceAll(/\.ts(?=['"])/g, '.js'));
  for (const [, specifier] of emitted.replace(API_IMPORT, '').matchAll(SPECIFIER)) {
    const target = posix.join(dirname(path), specifier!);
    if (!specifier!.startsWith('.') || target.startsWith('..'))
      throw new Error(`the declarations in ${path} depend on ${specifier}, which is not in the client's package`);
    collect(target.replace(/\.ts$/, '.d.ts'));
  }
}

async function expandApiTypes(): Promise<string> {
  const source = join(EMITTED, 'expanded.ts');
  const constants = [...apiTypes].map(
    ([name, module]) => `export const ${name} = expand<import('./kv/${module}').${name}>();`,
  );
  writeChanged(source, [EXPAND, ...constants].join('\n'));
  const flags = '--ignoreConfig --declaration --emitDeclarationOnly --skipLibCheck --exactOptionalPropertyTypes';
  await tsc(source, ...`${flags} --strict --module nodenext --lib esnext --types node`.split(' '));
  const text = readFileSync(join(EMITTED, 'expanded.d.ts'), 'utf8')
    .replace(/^export declare const (\w+):/gm, 'export type $1 =')
    .replace(/import\("[^"]+"\)\.(\w+)/g, (reference, name: string) => (apiTypes.has(name) ? name : reference));
  // The compiler prints `any` for a type that is recursive or nested too deeply. An `import` remains for a named type
  // that it did not expand; export that type from the client.
  const incomplete = /.*(\bany\b|\bimport\().*/.exec(text);
  if (incomplete !== null) throw new Error(`a type of the API could not be expanded: ${incomplete[0].trim()}`);
  return withPortableBuffer(text, '.');
}

await tsc('-p', 'tsconfig.build.json');
collect('index.d.ts');
files.set('api.d.ts', await expandApiTypes());
files.set('buffer.d.ts', readFileSync(join(import.meta.dirname, 'buffer-type.d.ts'), 'utf8'));

// The declarations count as CommonJS, because TypeScript's `--module node16` lets CommonJS import no others.
for (const [path, text] of files) writeChanged(join(PACKAGE, 'types', path), text);
writeChanged(join(PACKAGE, 'types/package.json'), '{ "type": "commonjs" }\n');
writeChanged(join(PACKAGE, 'index.d.ts'), "export * from './types/index.js';\n");
