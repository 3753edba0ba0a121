/**
 * Maintains the directory that `quorate certs` writes. Keys have mode 0600, and every file is replaced atomically.
 *
 *     ca.crt             the trusted CAs: several while the CA is being replaced
 *     ca.key             the key of the CA that signs
 *     <id>.crt, <id>.key one pair per node
 */
import { createPrivateKey, randomBytes, X509Certificate } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { isIPv6, SocketAddress } from 'node:net';
import { join } from 'node:path';
import { alternativeNames, isIssuedBy, NODE_NAME_SUFFIX, namesNode, parseCertificates } from '../../../raft/index.ts';
import { CERTIFICATE_DAYS, DAY_MS } from '../../api/auth/certificate-days.ts';
import { formatToken, TOKEN_BYTES } from '../../api/auth/token.ts';
import { readTokenFile, writeSecretFile } from '../secret-file.ts';
import { checkCredentials, readPemFiles } from './credentials.ts';
import { issueAuthority, issueCertificate, type KeyPair } from './issue.ts';

const PUBLIC_MODE = 0o644;
const DEFAULT_HOSTS = ['{id}', 'localhost', '127.0.0.1', '::1', `{id}${NODE_NAME_SUFFIX}`];

interface IssueOptions {
  /** Further names and addresses by which clients reach a node. `{id}` stands for its id. */
  readonly hosts?: readonly string[];
  readonly days?: number;
  /** Also replace certificates that are still good. */
  readonly renew?: boolean;
}

interface NodeCertificate {
  readonly node: string;
  readonly action: 'created' | 'renewed' | 'kept';
  readonly expires: string;
  readonly hosts: readonly string[];
}

const canonical = (host: string): string =>
  isIPv6(host) ? new SocketAddress({ address: host, family: 'ipv6' }).address : host;
const inDays = (days: number): number => Date.now() + days * DAY_MS;

/** Writes a new token unless the file exists. */
export function ensureTokenFile(file: string): void {
  if (!existsSync(file)) writeSecretFile(file, `${formatToken(randomBytes(TOKEN_BYTES))}\n`);
}

export class CertDirectory {
  readonly #directory: string;

  /** The directory must exist. */
  constructor(directory: string) {
    this.#directory = directory;
  }

  /** Returns the `tls` section of a node's configuration, by default one that suits every node. */
  files(node = '{id}') {
    return { cert_file: this.#path(`${node}.crt`), key_file: this.#path(`${node}.key`), ca_file: this.#path('ca.crt') };
  }

  /** The PEM text of the trusted CAs. */
  bundle(): string {
    return readFileSync(this.#path('ca.crt'), 'utf8');
  }

  /** The ids of the nodes that have a certificate. */
  nodes(): string[] {
    const names = readdirSync(this.#directory).flatMap((file) => /^(.+)\.crt$/.exec(file)?.[1] ?? []);
    return names.filter((name) => namesNode(this.#certificates(name)[0]!, name)).sort();
  }

  /** Creates what is missing, and renews certificates that are invalid, expire soon or lack a host. */
  async ensure(nodes: readonly string[], options: IssueOptions = {}): Promise<NodeCertificate[]> {
    if (!existsSync(this.#path('ca.crt')) && !existsSync(this.#path('ca.key'))) {
      // Nodes that were given the files of a new CA would be cut off from their peers and clients.
      if (options.renew) throw new Error(`cannot renew: ${this.#directory} has no CA; check --dir`);
      this.#write('ca', await issueAuthority(inDays(CERTIFICATE_DAYS.authority)));
    }
    const results: NodeCertificate[] = [];
    for (const node of nodes) results.push(await this.#ensureNode(node, options));
    return results;
  }

  /** Adds a CA to the bundle, which signs from now on. */
  async rotateAuthority(): Promise<void> {
    const { cert, key } = await issueAuthority(inDays(CERTIFICATE_DAYS.authority));
    this.#write('ca', { cert: cert + this.bundle(), key });
  }

  /** Removes all CAs but the one that signs. Throws if a node's certificate depends on another. */
  pruneAuthorities(): void {
    const ca = this.#signer();
    const issuer = new X509Certificate(ca.cert);
    const old = this.nodes().filter((node) => !isIssuedBy(this.#certificates(node)[0]!, issuer));
    if (old.length > 0) {
      throw new Error(`an old CA issued the certificates of ${old.join(', ')}; run 'quorate certs create --renew'`);
    }
    this.#write('ca', ca);
  }

  async #ensureNode(node: string, options: IssueOptions): Promise<NodeCertificate> {
    const { days = CERTIFICATE_DAYS.node, renew = false } = options;
    const [old] = existsSync(this.files(node).cert_file) ? this.#certificates(node) : [];
    const had = old !== undefined && namesNode(old, node) ? alternativeNames(old).map(canonical) : [];
    const wanted = [...(options.hosts ?? []), ...DEFAULT_HOSTS].map((host) => canonical(host.replaceAll('{id}', node)));
    const hosts = [...new Set([...had, ...wanted])];
    const keep = !renew && wanted.every((host) => had.includes(host)) && (await this.#isGood(node));
    if (!keep) this.#write(node, await issueCertificate(this.#signer(), node, hosts, inDays(days)));
    const expires = new Date(this.#certificates(node)[0]!.validTo).toISOString();
    return { node, action: keep ? 'kept' : old === undefined ? 'created' : 'renewed', expires, hosts };
  }

  async #isGood(node: string): Promise<boolean> {
    const files = await readPemFiles(this.files(node));
    try {
      return checkCredentials(node, files).expiresMs.node > inDays(CERTIFICATE_DAYS.warning);
    } catch {
      return false;
    }
  }

  #signer(): KeyPair {
    const key = this.#parse('ca.key', createPrivateKey);
    const certificate = this.#certificates('ca').find((each) => each.checkPrivateKey(key));
    if (certificate === undefined) {
      throw new Error(`${this.#path('ca.key')} is not the key of a CA in ca.crt`);
    }
    if (Date.parse(certificate.validTo) < Date.now())
      throw new Error("the CA has expired; run 'quorate certs rotate-ca'");
    return { cert: certificate.toString(), key: key.export({ type: 'pkcs8', format: 'pem' }).toString() };
  }

  /** Returns at least one. */
  #certificates(name: string): X509Certificate[] {
    return this.#parse(`${name}.crt`, (text) => [new X509Certificate(text), ...parseCertificates(text).slice(1)]);
  }

  #parse<T>(file: string, parser: (text: string) => T): T {
    try {
      return parser(readFileSync(this.#path(file), 'utf8'));
    } catch (error) {
      const { syscall, code } = error as NodeJS.ErrnoException;
      throw new Error(`cannot read ${this.#path(file)}: ${syscall === undefined ? 'not in PEM format' : code}`);
    }
  }

  /** The key comes last, so that an interrupted rotation leaves the old CA able to sign. */
  #write(name: string, { cert, key }: KeyPair): void {
    writeSecretFile(this.#path(`${name}.crt`), cert, PUBLIC_MODE);
    writeSecretFile(this.#path(`${name}.key`), key);
  }

  #path(file: string): string {
    return join(this.#directory, file);
  }
}

/** Prepares `certs/` and `root.token` in `directory` for a cluster on this host. Keeps what exists. */
export async function secureLocalCluster(directory: string, nodes: readonly string[], options?: IssueOptions) {
  mkdirSync(join(directory, 'certs'), { recursive: true });
  const certs = new CertDirectory(join(directory, 'certs'));
  await certs.ensure(nodes, options);
  const tokenFile = join(directory, 'root.token');
  ensureTokenFile(tokenFile);
  return {
    /** Sections of each node's configuration. */
    config: { tls: certs.files(), auth: { root_token_file: tokenFile } },
    /** Client options. */
    access: { ca: certs.bundle(), token: readTokenFile(tokenFile) },
  };
}

export type LocalSecurity = Awaited<ReturnType<typeof secureLocalCluster>>;
