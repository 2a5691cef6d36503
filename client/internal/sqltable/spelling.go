package sqltable

import (
	"context"
	"database/sql"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"phonond/client/internal/cell"
)

// A table may take several spellings for one key, such as "a" and "A". The cluster finds the candidates by a fold,
// which has a letter for each part of the key, and the database decides which of them are equal. The Python package
// must choose the same letters, because an aggregator has one fold.

// The letters of a fold: see AGG.INDEX.
const (
	foldExact   = '='
	foldUnicode = 'u'
	foldBMP     = 'b'
	foldNumber  = 'n'
	foldAddress = 'a'
	foldAny     = '*'
)

// The collations that the cluster's folds cover.
var (
	mysqlExact   = regexp.MustCompile(`_(0900|nopad)_bin$`)
	mysqlBMP     = regexp.MustCompile(`^(utf|ucs)[^_]+_(general|unicode)(_nopad)?_ci$`)
	mysqlUnicode = regexp.MustCompile(`_bin$|_(0900|uca1400)(_nopad)?_a[is]_c[is]$|` +
		`(_unicode_520|^latin1_swedish|^latin1_general|^ascii_general)(_nopad)?_ci$`)
	icuRoot = regexp.MustCompile(`(?i)^(und|root|en([-_](us|gb))?)?` +
		`(-u(-k[bcfs](-\w{3,})?)+|@(col(strength|caselevel|casefirst|backwards)=\w+;?)+)?$`)
)

// These take the comparison of a unique index, and the name of a type. The catalog's columns differ by version.
const (
	postgresLocale = `SELECT concat(c->>'collcollate', c->>'colliculocale', c->>'colllocale', c->>'collicurules')
FROM pg_collation, to_jsonb(pg_collation) c WHERE c->>'collisdeterministic' = 'false'
    AND strpos($1::text, concat('COLLATE ', collnamespace::regnamespace, '.', quote_ident(collname), ' ')) = 1`
	postgresIsEnum = `SELECT typtype = 'e' FROM pg_type WHERE oid = $1::text::regtype`
)

// Fold returns the fold that the cluster needs for this table, or "" if each key has only one spelling.
func (l *Layout) Fold() string { return l.fold }

func (l *Layout) findFold(ctx context.Context, db Database) error {
	for _, c := range l.key() {
		letter, err := c.fold(ctx, db)
		if err != nil {
			return fmt.Errorf("read how the table %s compares the column %s: %w", l.table.Name, c.Name, err)
		}
		l.fold += string(letter)
	}
	l.fold = strings.TrimRight(l.fold, string(foldExact))
	return nil
}

func (c *column) fold(ctx context.Context, db Database) (letter rune, _ error) {
	switch {
	case c.Tag != cell.Text, c.class == bytesClass:
		return foldExact, nil
	case c.dialect == SQLite:
		return c.sqliteFold(), nil
	case c.holdsNumbers(), c.class == uuidClass:
		return foldNumber, nil
	case strings.HasPrefix(c.baseType, "inet"):
		return foldAddress, nil
	case c.dialect == MySQL:
		return c.mysqlFold(), nil
	}
	return c.postgresFold(ctx, db)
}

func (c *column) holdsNumbers() bool {
	return c.class == integerClass || c.class == decimalClass || c.class == affinityClass
}

func (c *column) sqliteFold() rune {
	collation := strings.Trim(strings.TrimPrefix(strings.ToUpper(c.comparison), "COLLATE"), ` "=`)
	switch {
	case !slices.Contains([]string{"", "BINARY", "NOCASE", "RTRIM"}, collation):
		return foldAny
	case c.holdsNumbers():
		return foldNumber
	case collation == "BINARY":
		return foldExact
	}
	return foldUnicode
}

// dropsSpaces reports whether MySQL stores a text without its trailing spaces, whatever the collation.
func (c *column) dropsSpaces() bool {
	return c.dialect == MySQL && (c.baseType == "char" || c.baseType == "enum")
}

func (c *column) mysqlFold() rune {
	switch {
	case c.baseType == "date", c.baseType == "time":
		return foldAny
	case c.collation == "", mysqlExact.MatchString(c.collation) && !c.dropsSpaces():
		return foldExact
	case mysqlBMP.MatchString(c.collation):
		return foldBMP
	case mysqlUnicode.MatchString(c.collation):
		return foldUnicode
	}
	return foldAny
}

func (c *column) postgresFold(ctx context.Context, db Database) (rune, error) {
	if !slices.Contains([]string{"text", "varchar", "bpchar", "citext", "name", "ltree"}, c.baseType) {
		var isEnum bool
		if err := db.QueryRowContext(ctx, postgresIsEnum, c.typeName).Scan(&isEnum); err != nil || isEnum {
			return foldExact, err
		}
		return foldAny, nil
	}

	var locale string // of a collation that is not deterministic, which the default one always is
	err := sql.ErrNoRows
	if !strings.HasPrefix(c.comparison, `COLLATE pg_catalog."default" `) {
		err = db.QueryRowContext(ctx, postgresLocale, c.comparison).Scan(&locale)
	}
	switch deterministic := err == sql.ErrNoRows; {
	case err != nil && !deterministic:
		return 0, err
	case !icuRoot.MatchString(locale):
		return foldAny, nil
	case deterministic && c.baseType != "bpchar" && c.baseType != "citext":
		return foldExact, nil
	}
	return foldUnicode, nil
}

// MaxSpellings is how many keys [Layout.Spellings] takes at a time.
const MaxSpellings = 100

// Spellings returns those of the other keys that the table takes for a key. It fails if PostgreSQL cannot convert one.
func (l *Layout) Spellings(ctx context.Context, db Database, key string, others []string) ([]string, error) {
	q := comparisons{dialect: l.dialect}
	var asked, conditions []string
	parts := cell.Parts(nil, key)
	for _, other := range others {
		if condition, possible := q.ofKeys(l, parts, cell.Parts(nil, other)); possible {
			asked = append(asked, other)
			conditions = append(conditions, "CASE WHEN "+condition+" THEN 1 ELSE 0 END")
		}
	}
	if len(q.parameters) == 0 {
		return asked, nil
	}

	equal, pointers := make([]bool, len(asked)), make([]any, len(asked))
	for i := range equal {
		pointers[i] = &equal[i]
	}
	query := "SELECT " + strings.Join(conditions, ", ")
	if err := db.QueryRowContext(ctx, query, q.parameters...).Scan(pointers...); err != nil {
		return nil, err
	}
	var same []string
	for i, other := range asked {
		if equal[i] {
			same = append(same, other)
		}
	}
	return same, nil
}

// comparisons collects the parameters of conditions.
type comparisons struct {
	dialect    Dialect
	parameters []any
}

// ofKeys returns the condition that two keys are equal, unless it is certain that they are not.
func (q *comparisons) ofKeys(l *Layout, key, other []string) (condition string, possible bool) {
	if len(other) != len(key) {
		return "", false
	}
	type pair struct {
		*column
		a, b string
	}
	var open []pair
	for i, c := range l.key() {
		_, a := cell.Split(key[i], false)
		tag, b := cell.Split(other[i], false)
		switch {
		case key[i] == other[i]:
		case tag != cell.Text, i >= len(l.fold), l.fold[i] == foldExact, !c.mayHold(b):
			return "", false
		case !c.holdsNumbers() || !isLikeNumber(a):
			open = append(open, pair{c, a, b})
		case !sameNumber(a, b):
			return "", false
		}
	}
	condition = "1 = 1"
	for _, p := range open {
		condition += fmt.Sprintf(" AND %s %s %s", q.operand(p.column, p.a), p.comparison, q.operand(p.column, p.b))
	}
	return condition, true
}

// mayHold reports whether a text can be in the column. A conversion of any other might cut or replace characters.
func (c *column) mayHold(text string) bool {
	fits := c.class != textClass || c.length < 0 || utf8.RuneCountInString(strings.TrimRight(text, " ")) <= c.length
	return fits && (c.dialect == SQLite || utf8.ValidString(text))
}

func sameNumber(a, b string) bool {
	parse := func(text string) (*big.Rat, bool) { return new(big.Rat).SetString(strings.TrimSpace(text)) }
	if !isLikeNumber(b) {
		return false
	}
	x, xOK := parse(a)
	y, yOK := parse(b)
	return xOK && yOK && x.Cmp(y) == 0
}

// operand returns an expression that converts a text as the column does.
func (q *comparisons) operand(c *column, text string) string {
	if c.dropsSpaces() {
		text = strings.TrimRight(text, " ")
	}
	parameter := q.dialect.placeholder(len(q.parameters))
	q.parameters = append(q.parameters, text)
	switch {
	case q.dialect == Postgres:
		return parameter + "::text::" + c.typeName
	case q.dialect == SQLite:
		return parameter
	case c.collation == "":
		return "CAST(" + parameter + " AS " + c.typeName + ")"
	}
	return "CONVERT(" + parameter + " USING " + c.charset + ") COLLATE " + c.collation
}
