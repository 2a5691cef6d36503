package holder

import "unique"

// Labels are the strings of a holder other than its owner. They take two words instead of six, because a client usually
// has many grants, and many grants have neither a session nor metadata. The zero value has only empty strings.
type Labels struct {
	client   unique.Handle[string] // zero for ""
	optional *optionalLabels       // nil if both are ""; immutable, because copies of a holder share it
}

type optionalLabels struct{ session, meta string }

// LabelsOf returns labels without metadata.
func LabelsOf(session, client string) (l Labels) {
	l.SetSession(session)
	l.SetClient(client)
	return l
}

// Client returns the address and name of the client that asked for the grant.
func (l *Labels) Client() string {
	if l.client == (unique.Handle[string]{}) {
		return ""
	}
	return l.client.Value()
}

// Session returns the session with which the grant ends, or "" for none.
func (l *Labels) Session() string {
	if l.optional == nil {
		return ""
	}
	return l.optional.session
}

// Meta returns the argument of the option META.
func (l *Labels) Meta() string {
	if l.optional == nil {
		return ""
	}
	return l.optional.meta
}

func (l *Labels) SetClient(client string) {
	switch {
	case client == "":
		l.client = unique.Handle[string]{}
	case client != l.Client():
		l.client = unique.Make(client)
	}
}

func (l *Labels) SetSession(session string) { l.setOptional(session, l.Meta()) }
func (l *Labels) SetMeta(meta string)       { l.setOptional(l.Session(), meta) }

func (l *Labels) setOptional(session, meta string) {
	l.optional = nil
	if session != "" || meta != "" {
		l.optional = &optionalLabels{session: session, meta: meta}
	}
}

// SetInternedClient is like SetClient, but saves the lookup.
func (l *Labels) SetInternedClient(client unique.Handle[string]) { l.client = client }
