/** Preloaded into a pod's processes. Resolves names from the files in DNS_RECORDS, and `localhost` to POD_IP. */
const dns = require('node:dns');
const { existsSync, readFileSync } = require('node:fs');
const { isIP } = require('node:net');

const { lookup } = dns;
dns.lookup = (host, ...rest) => {
  const record = `${process.env.DNS_RECORDS}/${host}`;
  if (isIP(host)) lookup(host, ...rest);
  else if (host === 'localhost') lookup(process.env.POD_IP, ...rest);
  else if (existsSync(record)) lookup(readFileSync(record, 'utf8'), ...rest);
  else setImmediate(rest.at(-1), Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND' }));
};
