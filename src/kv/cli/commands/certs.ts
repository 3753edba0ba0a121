/** `quorate certs`: creates and renews a CA, node certificates and the first admin token. Needs no cluster. */
import { isIP } from 'node:net';
import { resolve } from 'node:path';
import type { Argv } from 'yargs';
import { CERTIFICATE_DAYS } from '../../api/auth/certificate-days.ts';
import { NODE_ID } from '../../api/limits/cluster-limits.ts';
import { booleanOption, type GlobalOptions, valueOption } from '../args/options.ts';
import { parseInteger } from '../args/values.ts';
import { UsageError } from '../common/errors.ts';
import { makeDirectory } from '../common/make-directory.ts';
import { print } from '../common/output.ts';
import { renderTable } from '../render/table.ts';

const DEFAULT_NODES = ['n1', 'n2', 'n3'];
const COLUMNS = ['NODE', 'CERTIFICATE', 'EXPIRES', 'HOSTS'];

interface CertsOptions extends GlobalOptions {
  readonly dir: string;
}

interface CreateOptions extends CertsOptions {
  readonly nodes: string | undefined;
  readonly hosts: string | undefined;
  readonly days: string;
  readonly renew: boolean;
}

const load = () => import('../../config/tls/cert-directory.ts');

/** A node named `ca` would overwrite the CA's files. */
const isNodeId = (text: string): boolean => NODE_ID.test(text) && text.toLowerCase() !== 'ca';
const isHost = (text: string): boolean => isIP(text) !== 0 || /^(?:\*\.)?(?:[\w.-]|\{id\})+$/.test(text);

function parseList(flag: string, text: string | undefined, what: string, isValid: (item: string) => boolean) {
  const items = text?.split(',').map((item) => item.trim()) ?? [];
  const invalid = items.find((item) => !isValid(item));
  if (invalid !== undefined) throw new UsageError(`${flag}: ${JSON.stringify(invalid)} cannot be used as ${what}`);
  return [...new Set(items)];
}

async function create(args: CreateOptions): Promise<void> {
  const given = parseList('--nodes', args.nodes, 'a node ID', isNodeId);
  const hosts = parseList('--hosts', args.hosts, 'a host name or IP address', isHost);
  const days = parseInteger('--days', args.days, 1, CERTIFICATE_DAYS.authority);
  const { CertDirectory, ensureTokenFile } = await load();
  makeDirectory(args.dir);
  const directory = new CertDirectory(resolve(args.dir));
  const nodes = given.length > 0 ? given : directory.nodes();
  const certificates = await directory.ensure(nodes.length > 0 ? nodes : DEFAULT_NODES, {
    hosts,
    days,
    renew: args.renew,
  });
  const tokenFile = resolve(args.dir, 'root.token');
  ensureTokenFile(tokenFile);
  const config = { tls: directory.files(), auth: { root_token_file: tokenFile } };
  const { stringify } = (await import('yaml')).default;
  const rows = certificates.map((each) => [each.node, each.action, each.expires.slice(0, 10), each.hosts.join(' ')]);
  await print(args.output, { certificates, config }, async (colors) =>
    [
      await renderTable(colors, COLUMNS, rows),
      '\nGive each node these files and settings. Nodes do not need ca.key; keep it safe.\n',
      stringify(config, { lineWidth: 0 }),
      `Then: quorate status --ca ${config.tls.ca_file} --token-file ${tokenFile}`,
    ].join('\n'),
  );
}

async function changeBundle(args: CertsOptions, change: 'rotateAuthority' | 'pruneAuthorities', next: string) {
  const directory = new (await load()).CertDirectory(resolve(args.dir));
  await directory[change]();
  const { ca_file } = directory.files();
  await print(args.output, { ca_file }, () => `updated ${ca_file}; copy it to all nodes and clients${next}`);
}

export const certsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('certs', 'Create and renew TLS certificates', (certs) =>
    certs
      .option('dir', { ...valueOption('Directory of the certificates'), default: './certs' })
      .command(
        'create',
        'Create a CA, node certificates and a root token; keeps those that exist',
        (command) =>
          command
            .option('nodes', valueOption('Comma-separated node IDs (default: those in --dir, or n1,n2,n3)'))
            .option('hosts', valueOption('Comma-separated names and addresses that clients use; {id} is the node ID'))
            .option('days', { ...valueOption('Validity of node certificates'), default: `${CERTIFICATE_DAYS.node}` })
            .option('renew', booleanOption('Replace existing node certificates and keys'))
            .example("$0 certs create --hosts '{id}.example.com'", 'Secure n1, n2 and n3'),
        (args) => create(args),
      )
      .command(
        'rotate-ca',
        'Add a new CA, which signs from now on',
        (command) => command,
        (args) => changeBundle(args, 'rotateAuthority', ", then run 'quorate certs create --renew'"),
      )
      .command(
        'prune-ca',
        'Stop trusting all CAs but the newest',
        (command) => command,
        (args) => changeBundle(args, 'pruneAuthorities', ''),
      )
      .demandCommand(1, 'missing subcommand: create, rotate-ca or prune-ca'),
  );
