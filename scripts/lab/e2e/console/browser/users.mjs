// The console as the users that the manual recommends see it: see addRoles in ../permissions.go.
import { check, desktop, lookTwice, patience, send, visit } from './harness.mjs'

const { GUEST } = process.env

const as = (user, use) => visit(user, GUEST, desktop, async (page, open, main) => {
  await open('/')
  check((await page.locator('header.top').innerText()).split(/\s/).includes(user), `the header does not name ${user}`)
  await use(page, open, main)
})

export const checkViewer = () => as('viewer', async (page, open, main) => {
  const offersNothing = async () => {
    await page.locator('main:not(:has(.failure))').waitFor(patience)
    const actions = await main.locator('form[method=post] button, .danger').allInnerTexts()
    check(actions.length === 0, `${page.url()} offers a viewer: ${actions}`)
  }
  await open('/group?name=east')
  await offersNothing()
  await main.locator('dd a').first().click() // the leader
  await main.getByText('Client address').waitFor(patience)
  await offersNothing()
  for (const path of ['/moves', '/lock?key=job%3A1']) {
    await open(path)
    await offersNothing()
  }
  await lookTwice(page, 'viewer-lock')
  await open('/records?state=dead')
  await main.getByRole('link', { name: 'Orders.17' }).click()
  await main.getByText('Last error').waitFor(patience)
  await offersNothing()
})

export const checkApplication = () => as('app', async (page, open, main) => {
  await main.getByRole('link', { name: 'app:export' }).waitFor(patience)
  const keys = await main.locator('a.key').allInnerTexts()
  check(String(keys) === 'app:export', `the user of app:* sees the locks ${keys}`)
  await main.getByText('Only the keys that you may access are shown').waitFor()
  await lookTwice(page, 'app-locks')
  for (const path of await page.locator('.top nav a').evaluateAll(links => links.map(a => a.pathname))) {
    check(!(await open(path)).includes('Permission denied'), `the user of app:* has a tab ${path} that is refused`)
  }
  check((await open('/locks?match=export')).includes('app:export'), 'a search does not find the lock of the user of app:*')
  const lock = await open('/lock?key=app%3Aexport')
  check(lock.includes('app-2') && !lock.includes('Force release'), `the user of app:* sees this of a lock: ${lock}`)
})

export const checkPrometheus = () => as('prometheus', async (page, open, main) => {
  const text = await main.innerText()
  check(text.includes('Permission denied for prometheus') && text.includes('rules of a viewer'), `Prometheus's user is told: ${text}`)
  await lookTwice(page, 'prometheus')
})

export async function checkChangedPassword() {
  await send('ACL SETUSER fickle on >first ~* +@all')
  await visit('fickle', 'first', { ...desktop, expected: /status of 401/ }, async (page, open) => {
    await open('/sessions')
    await send('ACL SETUSER fickle resetpass >second')
    await page.locator('#stale').waitFor(patience)
    const said = await page.locator('#live, #stale').allInnerTexts()
    check(/^Logged out.*password is no longer valid/.test(said), `after a change of the password, the page says: ${said}`)
    await lookTwice(page, 'logged-out')
  })
}
