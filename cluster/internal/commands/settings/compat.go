package settings

import "phonond/fsm"

// Up to 0.4.0: stored data may have the event class m, which CONFIG SET rejects.

// legacyEventClasses are dropped, because what CONFIG GET returns must be settable.
const legacyEventClasses = fsm.EventMiss
