package backup

import "fmt"

// replyMap converts a RESP map, or an array of alternating names and values, to a Go map.
func replyMap(reply any) map[string]any {
	m := map[string]any{}
	switch v := reply.(type) {
	case []any:
		for i := 0; i+1 < len(v); i += 2 {
			if name, ok := v[i].(string); ok {
				m[name] = v[i+1]
			}
		}
	case map[any]any:
		for name, value := range v {
			m[fmt.Sprint(name)] = value
		}
	}
	return m
}

func stringMap(reply any) map[string]string {
	m := map[string]string{}
	for name, value := range replyMap(reply) {
		m[name] = fmt.Sprint(value)
	}
	return m
}

func replyList(reply any) []any {
	list, _ := reply.([]any)
	return list
}

func stringList(reply any) (list []string) {
	for _, v := range replyList(reply) {
		list = append(list, fmt.Sprint(v))
	}
	return list
}
