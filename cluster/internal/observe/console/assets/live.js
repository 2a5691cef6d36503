// Refreshes the page, preserving focus and scroll position. Whenever it does not, it says so, and how old the data is.
'use strict'
{
  const interval = 3000, timeout = 12000, outdatedAfter = 15000
  const main = document.querySelector('main'), button = document.getElementById('live'), banner = document.getElementById('stale')
  let readAt = Date.now() - Number(main.dataset.age), triedAt = Date.now(), loading = false, failed = null
  let stopped = main.hasAttribute('data-once') // a search scans all keys, so it is repeated only on request

  // The state to show, and its cause, by the status of a failed refresh.
  const disconnected = ['Disconnected', 'Disconnected from the node']
  const loggedOut = ['Logged out', 'Your user name or password is no longer valid: reload the page to log in']
  const failures = {
    401: loggedOut,
    403: ['No access', 'The node refuses this browser: reload the page to see why'],
    500: ['Error', 'The node could not render the page'],
    503: ['Busy', 'The node has too many requests'],
  }

  // pause returns why a refresh would disturb the user, or ''.
  const pause = () => {
    if (stopped) return 'Paused'
    if (!getSelection().isCollapsed && main.contains(getSelection().anchorNode)) return 'Paused while text is selected'
    const edited = field => field === document.activeElement || (field.options ? field.selectedIndex > 0 : field.value !== field.defaultValue)
    return [...main.querySelectorAll('input:not([type=hidden]), select')].some(edited) ? 'Paused while you fill in the form' : ''
  }

  const show = () => {
    const age = Date.now() - readAt, seconds = Math.round(age / 1000), paused = pause()
    const old = seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`
    const [tone, state, why] = failed ? ['bad', ...failed] : paused ? ['warn', 'Paused', paused] :
      age > outdatedAfter ? ['warn', 'Waiting', 'Waiting for the node'] : main.dataset.failed ? ['bad', main.dataset.failed, ''] : ['good', 'Live', '']
    button.className = banner.className = tone
    button.textContent = `${state} · ${old} ago`
    button.title = failed === loggedOut ? 'Log in' : stopped ? 'Resume updates' : 'Pause updates'
    const outdated = failed !== null || age > outdatedAfter
    document.body.classList.toggle('outdated', outdated)
    banner.hidden = !outdated
    banner.textContent = outdated ? `${why}. This page is ${old} old, and may be wrong.` : ''
  }

  const replace = next => {
    const charts = main.querySelector('#charts')
    const controls = () => [...main.querySelectorAll('a, button, summary')]
    const at = controls().indexOf(document.activeElement), focused = document.activeElement.outerHTML
    const open = [...main.querySelectorAll('details')].map(d => d.open)
    if (charts) next.querySelector('#charts')?.replaceWith(charts) // charts.js refreshes them
    main.dataset.failed = next.dataset.failed ?? ''
    main.replaceChildren(...next.childNodes)
    main.querySelectorAll('details').forEach((d, i) => { d.open = open[i] })
    if (at >= 0) [controls()[at], ...controls()].find(c => c?.outerHTML === focused)?.focus({preventScroll: true})
  }

  const refresh = async () => {
    loading = true
    let status = 0
    try {
      const reply = await fetch(location.pathname + location.search, {signal: AbortSignal.timeout(timeout)})
      status = reply.status
      if (!reply.ok) throw new Error(status)
      const next = new DOMParser().parseFromString(await reply.text(), 'text/html').querySelector('main')
      failed = null
      if (!pause()) {
        readAt = Date.now() - Number(next.dataset.age)
        replace(next)
        dispatchEvent(new Event('refreshed'))
      }
    } catch {
      failed = failures[status] ?? disconnected
    }
    loading = false
    triedAt = Date.now()
    show()
  }

  const tick = () => {
    if (document.hidden) return
    // Each further request with the old password would ask for a new one, and be logged as a failed login.
    if (!loading && failed !== loggedOut && !pause() && Date.now() - triedAt >= interval - 100) refresh()
    show()
  }
  button.disabled = false
  button.addEventListener('click', () => {
    if (failed === loggedOut) return location.reload()
    stopped = !stopped
    tick()
  })
  // A refresh would replace a form's nonce, and the second half of a double click could hit a button of the next page.
  main.addEventListener('submit', () => { stopped = true })
  main.addEventListener('click', e => { if (e.detail > 1 && e.target.closest('form button')) e.preventDefault() })
  document.addEventListener('visibilitychange', tick)
  document.addEventListener('selectionchange', show)
  setInterval(tick, 500)
  show()
}
