/** Issues certificates for tests. */
import { DAY_MS } from '../../src/kv/api/auth/certificate-days.ts';
import { issueAuthority, issueCertificate, type KeyPair } from '../../src/kv/config/tls/issue.ts';
import { NODE_NAME_SUFFIX, type TransportTls } from '../../src/raft/index.ts';

export const newAuthority = (parent?: KeyPair): Promise<KeyPair> => issueAuthority(Date.now() + 2 * DAY_MS, parent);

/** Returns credentials that trust only their own CA. With a negative `validMs` they have expired. */
export async function credentialsOf(
  ca: KeyPair,
  node: string,
  { validMs = DAY_MS, hosts = [node + NODE_NAME_SUFFIX, '127.0.0.1'] } = {},
): Promise<TransportTls> {
  return { ...(await issueCertificate(ca, node, hosts, Date.now() + validMs)), ca: ca.cert };
}
