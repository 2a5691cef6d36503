package route

import "phonond/redisproto/feature"

// Up to 0.7.0: an old leader answers all reads of a request, or none. Old nodes cannot apply acknowledgements.

func (r *Router) legacyUnboundedReplies() bool { return !r.cfg.Metadata.Supports(feature.Allowances) }
