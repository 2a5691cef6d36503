package fsm

import (
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// geoGenerator generates random points, areas and search options.
type geoGenerator struct {
	*rand.Rand
	lon, lat, size float64 // the center, and the approximate radius in meters
}

func (e *geoGenerator) move() {
	e.lon, e.lat = e.Float64()*360-180, (e.Float64()*2-1)*85
	if e.IntN(5) == 0 {
		e.lon = pick(e, -180, 180, 0, 179.9999999)
	}
	if e.IntN(5) == 0 {
		e.lat = pick(e, -85.05112878, 85.05112878, 0, 66, -80.0001)
	}
	e.size = math.Exp(e.Float64()*18 - 1) // areas range from under a meter to the whole earth
}

func digits(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }

// points returns the arguments of GEOADD for points, most of which are near the center.
func (e *geoGenerator) points(n int) (args []string) {
	for i := range n {
		far := e.size * 3 / 111_000 // maximum offset from the center, in degrees of latitude
		lon, lat := e.lon+far*(e.Float64()*2-1)/math.Cos(radians(e.lat)), e.lat+far*(e.Float64()*2-1)
		if i%8 == 0 {
			lon, lat = e.Float64()*360, (e.Float64()*2-1)*85
		}
		args = append(args, digits(math.Remainder(lon, 360)), digits(min(max(lat, -85.05112878), 85.05112878)), strconv.Itoa(i))
	}
	return args
}

func radians(degrees float64) float64 { return degrees / 180 * math.Pi }

func (e *geoGenerator) area() []string {
	unit := pick(e, "m", "km", "ft", "mi")
	meters := map[string]float64{"m": 1, "km": 1000, "ft": 0.3048, "mi": 1609.34}[unit]
	length := func() string { return digits(e.size * (0.3 + e.Float64()) / meters) }
	from, by := []string{"FROMLONLAT", digits(e.lon), digits(e.lat)}, []string{"BYRADIUS", length(), unit}
	if e.IntN(3) == 0 {
		from = []string{"FROMMEMBER", "1"}
	}
	if e.IntN(3) == 0 {
		by = []string{"BYBOX", length(), length(), unit}
	}
	return append(from, by...)
}

func (e *geoGenerator) options() []string {
	options := strings.Fields(pick(e, "", "ASC", "DESC", "COUNT 7 ANY", "COUNT 5 ANY ASC", "WITHHASH WITHCOORD", "COUNT 1"))
	if e.size < 1000 && slices.Contains(options, "1") {
		return nil // Redis may break ties between equidistant points differently
	}
	return options
}

// The test searches areas of all sizes across the globe, and expects results in Redis's order. Stored distances
// may differ in their last digits, because Redis's sine is not always correctly rounded.
//
//test:long
func TestGeoSearchMatchesRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	r, redis, e := newHarness(t), connect(t, proctest.RunRedis(t), 2), geoGenerator{Rand: rand.New(rand.NewPCG(1, 2))}
	all, differ := 0, 0
	for range 3000 {
		e.move()
		area := e.area()
		var got, want resp.Value
		for _, args := range [][]string{
			{"DEL", "k"},
			append([]string{"GEOADD", "k"}, e.points(40)...),
			append(append([]string{"GEOSEARCH", "k", "WITHDIST"}, area...), e.options()...),
			append([]string{"GEOSEARCHSTORE", "stored", "k"}, area...),
			{"ZRANGE", "stored", "0", "-1", "WITHSCORES"},
			append([]string{"GEOSEARCHSTORE", "stored", "k", "STOREDIST"}, area...),
		} {
			got, want = onWire(t, r.do(args...), 2), redis.must(t, args...)
			if cliText(got, "") != cliText(want, "") {
				t.Fatalf("%q\ngot  %s\nwant %s", args, show(got), show(want))
			}
		}
		distances := []string{"ZRANGE", "stored", "0", "-1", "WITHSCORES"}
		got, want = onWire(t, r.do(distances...), 2), redis.must(t, distances...)
		for i := 1; i < len(want.Elems); i += 2 {
			all++
			if got.Elems[i].Str == want.Elems[i].Str {
				continue
			}
			differ++
			a, _ := numeric.ParseFloat(got.Elems[i].Str)
			if b, _ := numeric.ParseFloat(want.Elems[i].Str); math.Abs(a-b) > 1e-9*b {
				t.Fatalf("%q: stored distance = %v, want %v", area, a, b)
			}
		}
	}
	if all == 0 || differ*100 > all {
		t.Errorf("%d of %d stored distances differ in their last digits", differ, all)
	}
}
