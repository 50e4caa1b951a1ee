// Helpers for the checks in JavaScript: each prints one line.

export const PORTS = process.env.QUORATE_PORTS.split(' ').map(Number);
// The timeout of a check, far longer than any takes. It ends a client that would wait forever.
const TIMEOUT_MS = 15_000;

export async function check(name, body) {
  const slow = new Promise((_, fail) => {
    setTimeout(() => fail(new Error(`no end after ${TIMEOUT_MS} ms`)), TIMEOUT_MS).unref();
  });
  try {
    await Promise.race([body(), slow]);
    console.log(`ok ${name}`);
  } catch (error) {
    // The errors of a batch are nested inside its error.
    const text = [error, error?.errors?.[0], ...(error?.replies ?? [])].map(String).join(' ');
    console.log(`FAILED ${name}: ${text}`);
    console.error(error);
  }
}
