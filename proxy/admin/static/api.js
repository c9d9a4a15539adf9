// Calls to the admin service. 64-bit integers arrive as strings, and keys in base64.

// Longer than any timeout of the server.
const timeoutMs = 20000;

export const noAnswer = 'This server does not answer. Try the console of another node.';

export class CallError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }

  get needsLogin() {
    return this.status === 401 || this.status === 403;
  }
}

export async function call(method, request = {}) {
  const headers = { 'Content-Type': 'application/json', 'Hawser-Console': '1' };
  if (signedIn()) headers.Authorization = sessionStorage.getItem('token');
  let response, text;
  try {
    response = await fetch(`api/${method}`, {
      method: 'POST', headers, body: JSON.stringify(request), signal: AbortSignal.timeout(timeoutMs),
    });
    text = await response.text();
  } catch {
    throw new CallError(noAnswer, 0);
  }
  let body;
  try {
    body = JSON.parse(text);
  } catch {
    // The refusal of a reverse proxy or of an access check, which signing in does not cure.
    const reason = response.headers.get('Content-Type')?.startsWith('text/plain') ? text.slice(0, 200).trim() : response.statusText;
    throw new CallError(`The call was answered with HTTP ${response.status} (${reason}). Check any reverse proxy in front of this server.`, 0);
  }
  if (!response.ok) throw new CallError(body.error, response.status);
  return body;
}

export const signedIn = () => sessionStorage.getItem('token') !== null;
export const signOut = () => sessionStorage.removeItem('token');

export async function signIn(name, password) {
  signOut();
  sessionStorage.setItem('token', (await call('Authenticate', { name, password })).token);
}
