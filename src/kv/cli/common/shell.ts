/** Writes commands for the user to paste: for a POSIX shell, or on Windows for PowerShell. */
const IS_WINDOWS = process.platform === 'win32';

/** In Windows PowerShell, `curl` is an alias of another command. */
export const CURL = IS_WINDOWS ? 'curl.exe' : 'curl';

/** Quotes an argument if necessary. On Windows it prefers double quotes, which cmd.exe accepts as well. */
export function shellWord(text: string): string {
  if (!IS_WINDOWS) return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
  if (/^[\w+=:./-]+$/.test(text)) return text;
  return /["$`]/.test(text) ? `'${text.replaceAll("'", "''")}'` : `"${text}"`;
}

/** Returns a line that sets environment variables. The values must be quoted already. */
export function exportLine(variables: Readonly<Record<string, string>>): string {
  const assignments = Object.entries(variables).map(([name, value]) => `${name}=${value}`);
  return IS_WINDOWS ? `$env:${assignments.join('; $env:')}` : `export ${assignments.join(' ')}`;
}

/** Returns the text that sets an environment variable for the command after it. The value must be quoted already. */
export const variablePrefix = (name: string, value: string): string =>
  IS_WINDOWS ? `$env:${name}=${value}; ` : `${name}=${value} `;
