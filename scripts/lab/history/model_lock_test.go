package history

import (
	"testing"
	"time"
)

// lockCommandHistories are valid and invalid histories of the LOCK, SEM and SESSION commands. The faults end at
// 1000 ms. From then on a lock may expire 50 ms late, and a waiter may be served 300 ms late.
var lockCommandHistories = []example{
	{"acquire, release, acquire", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 20-30 LOCK.ACQUIRE l b 500 = nil
		1 40-50 LOCK.RELEASE l 5 = 0
		2 60-70 LOCK.ACQUIRE l b 500 = [6 500 1]`},
	{"two exclusive holders", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 20-30 LOCK.ACQUIRE l b 500 = [6 500 1]`},
	{"a reader shortens its own grant with SET", true, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		1 20-30 SET l a IFEQ a PX 50 = OK
		2 100-110 LOCK.ACQUIRE l c 500 = [6 500 1]`},
	{"a reader shortens another's grant with SET", false, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		3 10-15 LOCK.ACQUIRE l b 500 SHARED = [6 500 1]
		1 20-30 SET l a IFEQ a PX 50 = OK
		2 100-110 LOCK.ACQUIRE l c 500 = [7 500 1]`},
	{"token reused", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 40-50 LOCK.RELEASE l 5 = 0
		2 60-70 LOCK.ACQUIRE l b 500 = [5 500 1]`},
	{"token decreases", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 40-50 LOCK.RELEASE l 5 = 0
		2 60-70 LOCK.ACQUIRE l b 500 = [4 500 1]`},
	{"mixed with SET NX", true, `
		1 0-10 SET l a NX PX 100 = OK
		2 20-30 LOCK.ACQUIRE l b 500 = nil
		2 90-110 LOCK.ACQUIRE l b 500 = [6 500 1]
		1 120-130 SET l a NX PX 100 = nil
		1 140-150 GET l = b
		2 160-170 PTTL l = 430`},
	{"SET NX succeeds on a held lock", false, `
		1 0-10 LOCK.ACQUIRE l b 500 = [6 500 1]
		2 20-30 SET l a NX PX 100 = OK`},
	{"reacquired after an unacknowledged grant expired", true, `
		1 0-10 LOCK.ACQUIRE l a 20 REENTRANT = ?
		2 11-12 GET l = a
		1 25-40 LOCK.ACQUIRE l a 20 REENTRANT = [6 20 1]
		2 41-42 LOCK.ACQUIRE l b 20 = nil`},
	{"a late release", true, `
		1 0-10 LOCK.ACQUIRE l a 20 = [5 20 1]
		2 20-30 LOCK.ACQUIRE l b 500 = [6 500 1]
		1 40-50 LOCK.RELEASE l 5 = nil
		2 60-70 LOCK.CHECK l 6 = 1`},
	{"a late release frees another owner's lock", false, `
		1 0-10 LOCK.ACQUIRE l a 20 = [5 20 1]
		2 20-30 LOCK.ACQUIRE l b 500 = [6 500 1]
		1 40-50 LOCK.RELEASE l 5 = 0
		2 60-70 GET l = nil`},
	{"a late release reports success", false, `
		1 0-10 LOCK.ACQUIRE l a 20 = [5 20 1]
		2 20-30 LOCK.ACQUIRE l b 500 = [6 500 1]
		1 40-50 LOCK.RELEASE l 5 = 0`},
	{"reacquired", true, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 50-60 LOCK.ACQUIRE l a 100 = [5 100 1]
		2 60-150 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"reacquire returns a new token", false, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 50-60 LOCK.ACQUIRE l a 100 = [6 100 1]`},
	{"reacquire shortens the TTL", false, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 50-60 LOCK.ACQUIRE l a 10 = [5 45 1]
		2 62-80 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"reacquired after expiry", true, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 150-160 LOCK.ACQUIRE l a 100 = [6 100 1]`},
	{"reacquired by the same owner in another session", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 40-50 LOCK.ACQUIRE l a 100 SESSION s@g = [5 100 1]`},
	{"unknown acquire confirmed by a retry", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = ?
		2 20-30 LOCK.ACQUIRE l b 500 = nil
		1 40-50 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 60-70 LOCK.ACQUIRE l b 500 = nil`},
	{"unknown acquire released by the node", true, `
		1 0-10 LOCK.ACQUIRE l a 500 WAIT 100 = ?
		2 20-30 LOCK.ACQUIRE l b 500 = nil
		2 40-50 LOCK.ACQUIRE l b 500 = [6 500 1]`},
	{"confirmed acquire released by the node", false, `
		1 0-10 LOCK.ACQUIRE l a 500 WAIT 100 = ?
		1 20-30 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 40-50 LOCK.ACQUIRE l b 500 = [6 500 1]`},
	{"unknown reacquire", true, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 50-60 LOCK.ACQUIRE l a 100 = ?
		1 130-140 LOCK.RELEASE l 5 = 0
		2 150-160 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"reentrant", true, `
		1 0-10 LOCK.ACQUIRE l a 500 REENTRANT = [5 500 1]
		1 20-30 LOCK.ACQUIRE l a 500 REENTRANT = [5 500 2]
		1 40-50 LOCK.RELEASE l 5 = 1
		2 60-70 LOCK.ACQUIRE l b 500 = nil
		1 80-90 LOCK.RELEASE l 5 = 0
		2 100-110 LOCK.ACQUIRE l b 500 = [6 500 1]`},
	{"reentrant lock free after one release", false, `
		1 0-10 LOCK.ACQUIRE l a 500 REENTRANT = [5 500 1]
		1 20-30 LOCK.ACQUIRE l a 500 REENTRANT = [5 500 2]
		1 40-50 LOCK.RELEASE l 5 = 1
		2 60-70 LOCK.ACQUIRE l b 500 = [6 500 1]`},
	{"reentrant acquire counted twice", false, `
		1 0-10 LOCK.ACQUIRE l a 500 REENTRANT = [5 500 1]
		1 20-30 LOCK.ACQUIRE l a 500 REENTRANT = [5 500 3]`},
	{"hold count rises without REENTRANT", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 20-30 LOCK.ACQUIRE l a 500 = [5 500 2]`},
	{"shared", true, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		2 20-30 LOCK.ACQUIRE l b 500 SHARED = [6 500 1]
		3 40-50 LOCK.ACQUIRE l c 500 = nil
		1 60-70 LOCK.RELEASE l 5 = 0
		3 80-90 LOCK.ACQUIRE l c 500 = nil
		2 100-110 LOCK.RELEASE l 6 = 0
		3 120-130 LOCK.ACQUIRE l c 500 = [7 500 1]
		1 140-150 LOCK.ACQUIRE l a 500 SHARED = nil`},
	{"exclusive grant during a shared one", false, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		2 20-30 LOCK.ACQUIRE l b 500 SHARED = [6 500 1]
		1 60-70 LOCK.RELEASE l 5 = 0
		3 80-90 LOCK.ACQUIRE l c 500 = [7 500 1]`},
	{"shared acquire denied with only shared holders", false, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		2 20-30 LOCK.ACQUIRE l b 500 SHARED = nil`},
	{"shared acquire denied behind an exclusive waiter", true, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		3 15-115 LOCK.ACQUIRE l c 500 WAIT 100 = nil
		2 20-30 LOCK.ACQUIRE l b 500 SHARED = nil`},
	{"downgrade", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 20-30 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		2 40-50 LOCK.ACQUIRE l b 500 SHARED = [6 500 1]
		1 60-70 LOCK.ACQUIRE l a 500 = UPGRADE a shared lock`},
	{"upgrade with another shared holder", false, `
		1 0-10 LOCK.ACQUIRE l a 500 SHARED = [5 500 1]
		2 20-30 LOCK.ACQUIRE l b 500 SHARED = [6 500 1]
		1 60-70 LOCK.ACQUIRE l a 500 = [5 500 1]`},
	{"waiter is granted the lock", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 20-150 LOCK.ACQUIRE l b 100 WAIT 300 = [6 100 1]
		1 140-160 LOCK.RELEASE l 5 = 0
		3 170-240 LOCK.ACQUIRE l c 100 = [7 100 1]`},
	{"waiter's TTL starts before its grant", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 20-150 LOCK.ACQUIRE l b 100 WAIT 300 = [6 100 1]
		1 140-160 LOCK.RELEASE l 5 = 0
		3 170-239 LOCK.ACQUIRE l c 100 = [7 100 1]`},
	{"waiter times out", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		2 20-121 LOCK.ACQUIRE l b 100 WAIT 100 = nil`},
	{"waiter times out on a free lock", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 40-50 LOCK.RELEASE l 5 = 0
		2 20-121 LOCK.ACQUIRE l b 100 WAIT 100 = nil`},
	{"waiter times out behind a grant in flight", true, `
		1 0-40 LOCK.ACQUIRE l a 500 WAIT 100 = [5 500 1]
		2 2-10 LOCK.ACQUIRE l b 500 WAIT 7 = nil
		3 20-25 GET l = nil`},
	{"waiter times out behind an invisible committed grant", false, `
		1 0-9 LOCK.ACQUIRE l a 500 WAIT 100 = [5 500 1]
		2 2-10 LOCK.ACQUIRE l b 500 WAIT 7 = nil
		3 20-25 GET l = nil`},
	{"LOCK.MULTI", true, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 500 = [5 500 1]
		2 20-30 LOCK.ACQUIRE {t}b b 500 = nil
		1 40-50 LOCK.RELEASE {t}b 5 = 0
		2 60-70 LOCK.MULTI 2 {t}a {t}b b 500 = nil
		1 80-90 LOCK.RELEASE {t}a 5 = 0
		2 100-110 LOCK.MULTI 2 {t}a {t}b b 500 = [6 500 1]`},
	{"LOCK.MULTI granted with one lock held", false, `
		1 0-10 LOCK.ACQUIRE {t}b a 500 = [5 500 1]
		2 20-30 LOCK.MULTI 2 {t}a {t}b b 500 = [6 500 1]`},
	{"denied LOCK.MULTI takes one lock", false, `
		1 0-10 LOCK.ACQUIRE {t}b a 500 = [5 500 1]
		2 20-30 LOCK.MULTI 2 {t}a {t}b b 500 = nil
		2 40-50 GET {t}a = b`},
	{"LOCK.MULTI denied on free locks", false, `
		2 20-30 LOCK.MULTI 2 {t}a {t}b b 500 = nil`},
	{"LOCK.MULTI half applied", false, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 500 = ?
		2 20-30 EXEC GET {t}a; GET {t}b = ["a" nil]`},
	{"one lock of LOCK.MULTI extended", true, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 100 = ?
		1 20-30 LOCK.RENEW {t}a 5 2000 = ?
		2 110-120 LOCK.ACQUIRE {t}b b 2000 = [6 2000 1]
		3 200-210 EXEC GET {t}a; GET {t}b = ["a" "b"]`},
	{"one lock of LOCK.MULTI reacquired", true, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 100 = ?
		1 60-70 LOCK.ACQUIRE {t}a a 100 = ?
		2 80-90 GET {t}b = a
		2 110-120 LOCK.ACQUIRE {t}b b 2000 = [6 2000 1]
		1 130-140 LOCK.RELEASE {t}a 5 = 0`},
	{"one lock of LOCK.MULTI shortened", true, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 2000 = ?
		1 20-30 LOCK.RENEW {t}a 5 100 = ?
		2 150-160 EXEC GET {t}a; GET {t}b = [nil "a"]`},
	{"one lock of LOCK.MULTI expires alone", false, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 100 = ?
		2 110-120 LOCK.ACQUIRE {t}b b 2000 = [6 2000 1]
		3 200-210 EXEC GET {t}a; GET {t}b = ["a" "b"]`},
	{"one lock of LOCK.MULTI outlives its TTL", false, `
		1 0-10 LOCK.MULTI 2 {t}a {t}b a 100 = ?
		2 5000-5010 LOCK.ACQUIRE {t}b b 2000 = [6 2000 1]
		3 6000-6010 LOCK.ACQUIRE {t}a c 2000 = nil`},
	{"session's unacknowledged locks half released", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE {t}a a 0 SESSION s@g = ?
		1 40-50 LOCK.ACQUIRE {t}b a 0 SESSION s@g = ?
		2 60-70 EXEC GET {t}a; GET {t}b = ["a" "a"]
		2 1100-1110 EXEC GET {t}a; GET {t}b = ["a" nil]`},
	{"disconnected client keeps a non-blocking grant", true, `
		1 1000-1010 LOCK.ACQUIRE l a 500 = gone
		2 1400-1410 GET l = a`},
	{"disconnected waiter keeps its grant", false, `
		1 1000-1010 LOCK.ACQUIRE l a 500 WAIT 0 = gone
		2 1400-1410 GET l = a`},
	{"waiter served late", false, `
		1 1000-1010 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 1050-1060 LOCK.RELEASE l 5 = 0
		2 1020-1361 LOCK.ACQUIRE l b 100 WAIT 400 = [6 100 1]`},
	{"served in time", true, `
		1 1000-1010 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 1050-1060 LOCK.RELEASE l 5 = 0
		2 1020-1360 LOCK.ACQUIRE l b 100 WAIT 400 = [6 100 1]`},
	{"served in time after another", true, `
		1 1000-1010 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 1050-1060 LOCK.RELEASE l 5 = 0
		3 1020-1070 LOCK.ACQUIRE l c 5000 WAIT 400 = [6 5000 1]
		3 1200-1210 LOCK.RELEASE l 6 = 0
		2 1020-1400 LOCK.ACQUIRE l b 100 WAIT 400 = [7 100 1]`},
	{"waiter served late after expiry", false, `
		1 1000-1010 LOCK.ACQUIRE l a 100 = [5 100 1]
		2 1020-1470 LOCK.ACQUIRE l b 100 WAIT 500 = [6 100 1]`},
	{"waiter times out behind a rejected waiter", true, `
		1 0-200 LOCK.ACQUIRE l a 500 WAIT 150 = !
		2 20-121 LOCK.ACQUIRE l b 100 WAIT 100 = nil`},
	{"renewed", true, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 90-95 LOCK.RENEW l 5 100 = 1
		2 100-190 LOCK.ACQUIRE l b 100 = [6 100 1]
		1 200-210 LOCK.RENEW l 5 100 = 0`},
	{"renewed lock expires early", false, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		1 90-95 LOCK.RENEW l 5 100 = 1
		2 100-189 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"renewed after another owner acquired it", false, `
		1 0-10 LOCK.ACQUIRE l a 100 = [5 100 1]
		2 110-120 LOCK.ACQUIRE l b 100 = [6 100 1]
		1 130-140 LOCK.RENEW l 5 100 = 1`},

	{"lost with its session", true, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		1 500-510 SESSION.KEEPALIVE s@g = [1000 0]
		2 1490-1500 LOCK.ACQUIRE l b 100 = [6 100 1]
		1 1510-1520 SESSION.KEEPALIVE s@g = NOSESSION it has ended`},
	{"lost before its session can have ended", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		1 500-510 SESSION.KEEPALIVE s@g = [1000 0]
		2 1480-1499 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"lost while its session is alive", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		2 1490-1500 LOCK.ACQUIRE l b 100 = [6 100 1]
		1 1510-1520 SESSION.KEEPALIVE s@g = [1000 0]`},
	{"session lock expires by its own TTL", true, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 100 SESSION s@g = [5 100 1]
		2 110-120 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"released by the end of its session", true, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		1 40-50 SESSION.CLOSE s@g = 1
		2 60-70 LOCK.ACQUIRE l b 100 = [6 100 1]`},
	{"held after the end of its session", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		1 40-50 SESSION.CLOSE s@g = 1
		2 60-70 LOCK.ACQUIRE l b 100 = nil`},
	{"idle session keeps its lock within the bound", true, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		2 3040-3050 LOCK.ACQUIRE l b 100 = nil`},
	{"idle session keeps its lock beyond the bound", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		2 3051-3060 LOCK.ACQUIRE l b 100 = nil`},
	{"session's locks released atomically", true, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE {t}a a 0 SESSION s@g = [5 -1 1]
		1 40-50 LOCK.ACQUIRE {t}b a 0 SESSION s@g = [6 -1 1]
		2 1100-1110 EXEC GET {t}a; GET {t}b = ["a" "a"]
		2 1120-1130 EXEC GET {t}a; GET {t}b = [nil nil]`},
	{"only the session's first lock released", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE {t}a a 0 SESSION s@g = [5 -1 1]
		1 40-50 LOCK.ACQUIRE {t}b a 0 SESSION s@g = [6 -1 1]
		2 1100-1110 EXEC GET {t}a; GET {t}b = [nil "a"]`},
	{"only the session's second lock released", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE {t}a a 0 SESSION s@g = [5 -1 1]
		1 40-50 LOCK.ACQUIRE {t}b a 0 SESSION s@g = [6 -1 1]
		2 1100-1110 EXEC GET {t}a; GET {t}b = ["a" nil]`},
	{"a session that ends too early", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 900-999 SESSION.KEEPALIVE s@g = NOSESSION it has ended`},
	{"expired session revives", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 1500-1510 SESSION.KEEPALIVE s@g = NOSESSION it has ended
		1 1520-1530 SESSION.KEEPALIVE s@g = [1000 0]`},
	{"a lock for a session that was closed", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 40-50 SESSION.CLOSE s@g = 1
		2 60-70 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]`},
	{"NOSESSION for a live session", false, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = NOSESSION it has ended`},

	{"permits", true, `
		1 0-10 SEM.ACQUIRE l a 100 LIMIT 3 = [5 100 1]
		2 20-30 SEM.ACQUIRE l b 500 LIMIT 3 PERMITS 2 = [6 500 2]
		3 40-50 SEM.ACQUIRE l c 500 LIMIT 3 = nil
		3 90-100 SEM.ACQUIRE l c 500 LIMIT 3 = [7 500 1]
		2 110-120 SEM.RELEASE l 6 = 0
		3 130-140 SEM.ACQUIRE l d 500 LIMIT 3 PERMITS 2 = [8 500 2]`},
	{"limit exceeded", false, `
		1 0-10 SEM.ACQUIRE l a 100 LIMIT 3 = [5 100 1]
		2 20-30 SEM.ACQUIRE l b 500 LIMIT 3 PERMITS 2 = [6 500 2]
		3 40-50 SEM.ACQUIRE l c 500 LIMIT 3 = [7 500 1]`},
	{"limit exceeded, revealed by a later check", false, `
		1 0-10 SEM.ACQUIRE l a 100 LIMIT 1 = [5 100 1]
		2 110-120 SEM.ACQUIRE l b 500 LIMIT 1 = [6 500 1]
		1 130-140 SEM.CHECK l 5 = 1`},
	{"free permits denied", false, `
		1 0-10 SEM.ACQUIRE l a 100 LIMIT 3 = [5 100 1]
		2 20-30 SEM.ACQUIRE l b 500 LIMIT 3 PERMITS 2 = nil`},
}

// recoveredHistories are histories of a group that lost its quorum at 100 ms and was recovered.
var recoveredHistories = []example{
	{"revoked lock excludes others until its TTL", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 200-210 LOCK.CHECK l 5 = 0
		2 220-230 LOCK.ACQUIRE l b 500 = nil
		1 240-250 LOCK.RELEASE l 5 = nil
		2 500-510 LOCK.ACQUIRE l b 500 = [9 500 1]`},
	{"revoked lock granted before its TTL", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 200-210 LOCK.CHECK l 5 = 0
		2 220-230 LOCK.ACQUIRE l b 500 = [9 500 1]`},
	{"holder reacquires a revoked lock", true, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 200-210 LOCK.ACQUIRE l a 100 = [9 290 1]
		2 220-230 LOCK.ACQUIRE l b 500 = nil
		1 240-250 LOCK.RELEASE l 9 = 0
		2 260-270 LOCK.ACQUIRE l b 500 = [10 500 1]`},
	{"revoked token accepted again", false, `
		1 0-10 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 200-210 LOCK.CHECK l 5 = 0
		1 220-230 LOCK.RELEASE l 5 = 0`},
	{"revoked lock of a live session", true, `
		1 0-10 SESSION.OPEN 1000 ID s = s@g
		1 20-30 LOCK.ACQUIRE l a 0 SESSION s@g = [5 -1 1]
		1 800-810 SESSION.KEEPALIVE s@g = [1000 1]
		2 900-910 LOCK.ACQUIRE l b 500 = nil
		2 1200-1210 LOCK.ACQUIRE l b 500 = [9 500 1]
		1 1220-1230 SESSION.KEEPALIVE s@g = [1000 1]`},
	{"lock granted after the recovery is revoked", false, `
		1 200-210 LOCK.ACQUIRE l a 500 = [5 500 1]
		1 220-230 LOCK.CHECK l 5 = 0`},
}

func TestCheckLockAndSemaphoreHistories(t *testing.T) {
	o := CheckOptions{Healed: time.Second, Grace: 50 * time.Millisecond, Stable: time.Second, WakeWithin: 300 * time.Millisecond}
	checkExamples(t, o, lockCommandHistories)
	o.Recovered = []time.Duration{100 * time.Millisecond}
	checkExamples(t, o, recoveredHistories)
}
