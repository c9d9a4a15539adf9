// Calls to the admin service. 64-bit integers arrive as strings, and keys in base64.

// Longer than any timeout of the server.
const timeoutMs = 20000;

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
  const headers = { 'Content-Type': 'application/json' };
  if (signedIn()) headers.Authorization = sessionStorage.getItem('token');
  let response, body;
  try {
    response = await fetch(`api/${method}`, {
      method: 'POST', headers, body: JSON.stringify(request), signal: AbortSignal.timeout(timeoutMs),
    });
    body = await response.json();
  } catch {
    throw new CallError('This server does not answer. Try the console of another node.', 0);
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
