package lockquery

import (
	"reflect"
	"testing"

	"phonond/redisproto/resp"
)

func TestLockStatsSumsCountsAndOmitsWhatIsUnknown(t *testing.T) {
	reply := func(sessions int, fields ...any) resp.Value {
		return resp.Fields("sessions", sessions, "databases", resp.List(resp.Fields(append([]any{"db", 2}, fields...)...)))
	}
	east := reply(1, "keys", 1, "dead-letters", 2, "failing", 1, "oldest-record-ms", 900, "oldest-completion-ms", 10)
	west := reply(1, "keys", 2, "dead-letters", 3, "failing", 1, "oldest-record-ms", 100, "oldest-completion-ms", 70)
	older := reply(1, "keys", 2)
	for name, tt := range map[string]struct {
		replies []resp.Value
		tracks  bool
		want    resp.Value
	}{
		"upgraded": {
			[]resp.Value{east, west},
			true,
			reply(2, "keys", 3, "dead-letters", 5, "failing", 2, "oldest-record-ms", 900, "oldest-completion-ms", 70),
		},
		"upgrade held":       {[]resp.Value{east, west}, false, reply(2, "keys", 3)},
		"older leader first": {[]resp.Value{older, east}, true, reply(2, "keys", 3)},
		"older leader last":  {[]resp.Value{east, older}, true, reply(2, "keys", 3)},
	} {
		if got := combineStats(tt.replies, tt.tracks); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
