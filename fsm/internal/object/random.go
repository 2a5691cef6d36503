package object

// Random is the splitmix64 generator behind SPOP, SRANDMEMBER and similar commands. Its output is the same on
// every platform and Go version.
type Random struct{ State uint64 }

func (r *Random) Next() uint64 {
	r.State += 0x9e3779b97f4a7c15
	z := r.State
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// below returns a number in [0, n). The modulo bias is below 2^-32 for any n that fits in memory.
func (r *Random) below(n int) int { return int(r.Next() % uint64(n)) }

// sample returns count different numbers from 0 to n-1 in no particular order, in time proportional to count. It draws
// until it has enough different ones. For more than half of the numbers, too many draws would be repeats, so it uses a
// partial Fisher-Yates shuffle instead.
func (r *Random) sample(n, count int) []int {
	chosen := make([]int, 0, count)
	if count > n/2 {
		all := make([]int, n)
		for i := range all {
			all[i] = i
		}
		for i := range count {
			j := i + r.below(n-i)
			all[i], all[j] = all[j], all[i]
		}
		return append(chosen, all[:count]...)
	}
	taken := make(map[int]struct{}, count)
	for len(chosen) < count {
		i := r.below(n)
		if _, ok := taken[i]; !ok {
			taken[i] = struct{}{}
			chosen = append(chosen, i)
		}
	}
	return chosen
}
