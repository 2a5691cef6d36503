package placement

// SlotCount is the number of slots of the key space. Redis Cluster has as many.
const SlotCount = 16384

// Range is a range of slots, First to Last inclusive, that one region's group owns.
type Range struct {
	First, Last uint16
	Region      string
}

// Rule places the keys whose tag starts with Prefix in Region's group, regardless of their slot. If Region is
// empty, they are spread over all regions by slot.
type Rule struct {
	Prefix string
	Region string
}

// Everywhere is given instead of a region in a placement rule, to make the keys readable locally in every
// region. Such a rule does not place keys, so the cluster state stores it separately from the other rules.
const Everywhere = "everywhere"

// MaxRules is the maximum number of placement rules. Every command matches its keys against all of them.
const MaxRules = 256

// Slots gives each region one range of slots, in the given order. The sizes of the ranges differ by at
// most one. Without regions it returns nil.
func Slots(regions []string) (ranges []Range) {
	for i, r := range regions {
		first := i * SlotCount / len(regions)
		end := (i + 1) * SlotCount / len(regions)
		if first < end {
			ranges = append(ranges, Range{First: uint16(first), Last: uint16(end - 1), Region: r})
		}
	}
	return ranges
}
