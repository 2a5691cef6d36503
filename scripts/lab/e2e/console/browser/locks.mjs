// Finding locks and their waiters, and releasing one. ../workload.go creates them.
import { check, lookTwice, patience } from './harness.mjs'

export async function checkSearch(page, open, main) {
  await open('/locks')
  for (const [typed, key] of [
    ['report[2027-01]', 'report[2027-01]'], ['report[2027', 'report[2027-01]'], ['app\\Jobs\\SendMail', 'app\\Jobs\\SendMail'],
    ['job:7 ', 'job:7'], ['tenant', 'tenant'], ['job:2[3]', 'job:23'], ['night*port', 'nightly-report'],
  ]) {
    await page.getByLabel('Find a lock').fill(typed)
    await page.keyboard.press('Enter')
    await page.waitForURL(url => url.searchParams.get('match') === typed)
    const [first] = await main.locator('a.key').allInnerTexts()
    check(first === key, `a search for "${typed}" finds ${first} first`)
  }
  check((await open('/locks?match=count.0')).includes('exists, but holds data'), 'a search denies a key that holds data')
  check((await open('/holder?name=worker-3%20')).includes('job:10'), 'a client is not found with a trailing space')
}

export async function checkWaiters(page, open, main) {
  await open('/')
  await page.getByRole('link', { name: /^Waiters/ }).click()
  await main.getByRole('link', { name: 'imported' }).waitFor()
  check(!(await main.innerText()).includes('private value'), 'the list shows the value of a key that holds data')
  await main.getByRole('link', { name: 'nightly-report' }).click()
  await main.getByRole('link', { name: 'cron-2' }).click()
  await main.locator('section', { hasText: 'Locks awaited' }).getByRole('link', { name: 'nightly-report' }).waitFor()
  for (const path of ['/locks', '/holder?name=cron-1', '/locks?match=cron']) {
    const text = await open(path)
    check(text.includes('not named *.lock'), `${path} does not say which locks it omits`)
    check(path === '/locks' || text.includes('nightly-report'), `${path} omits a lock that has waiters`)
  }
  await open('/lock?key=imported')
  await main.getByText('Clients wait until it expires').waitFor()
  await lookTwice(page, 'blocked')
}

// checkDoubleClick clicks again when the node has released the lock, but its reply has not arrived.
export async function checkDoubleClick(page, open, main) {
  await open('/lock?key=twice')
  await page.getByRole('link', { name: 'Force release…' }).click()
  await page.getByLabel('Reason').fill('clicked twice')
  await lookTwice(page, 'force')
  const { x, y } = await page.getByRole('button', { name: 'Force release' }).boundingBox()
  const released = Promise.withResolvers()
  let posts = 0
  await page.route('**/lock?key=twice', async route => {
    if (posts++ > 0) return route.continue()
    await route.fetch({ maxRedirects: 0 })
    released.resolve()
  })
  await page.mouse.click(x + 5, y + 5)
  await released.promise
  await page.mouse.click(x + 5, y + 5)
  await main.getByRole('status').waitFor(patience)
  const outcome = await main.getByRole('status').innerText()
  check(posts === 2 && outcome.includes('was released by force'), `${posts} submissions have the outcome: ${outcome}`)
}
