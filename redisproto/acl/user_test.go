package acl

import "testing"

func TestStoredSelectorSurvivesUnknownNamesUnlessThatCouldWidenIt(t *testing.T) {
	catalog := NewCatalog([]Command{{Name: "get"}}, nil, func(string) bool { return false })
	for rules, want := range map[string]bool{
		"(+newer +get ~a)":   true,
		"(+@newer +get ~a)":  true,
		"(+@all -newer ~a)":  false,
		"(+newer ~a)":        false,
		"(+@all -@newer ~a)": false,
	} {
		u, err := catalog.Parse("app", rules)
		if err != nil {
			t.Fatal(err)
		}
		why, _ := u.Check(&Call{ID: catalog.ID("get"), Keys: []Key{{Name: "a", Access: Read}}})
		if got := why == Allowed; got != want {
			t.Errorf("%s allows GET = %v, want %v", rules, got, want)
		}
	}
}
