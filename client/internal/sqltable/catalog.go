package sqltable

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
)

// class is what a column's type can hold.
type class byte

const (
	otherClass class = iota // such as an enumeration, which the database converts from text
	integerClass
	decimalClass
	floatClass
	singleClass // a float with few digits
	textClass
	bytesClass
	uuidClass
	dateClass
	localClass   // a time without a zone
	instantClass // a time that the database converts to and from the session's zone
	// SQLite keeps any value in a column without a type. One of numeric affinity converts text that is like a number.
	anyClass
	affinityClass
)

// classes has the types of PostgreSQL and MySQL. They disagree only about timestamp.
var classes = map[string]class{
	"int2": integerClass, "int4": integerClass, "int8": integerClass, "tinyint": integerClass, "smallint": integerClass,
	"mediumint": integerClass, "int": integerClass, "bigint": integerClass,
	"numeric": decimalClass, "decimal": decimalClass,
	"float8": floatClass, "double": floatClass, "float4": singleClass, "float": singleClass,
	"text": textClass, "varchar": textClass, "bpchar": textClass, "citext": textClass, "char": textClass,
	"name": textClass, "tinytext": textClass, "mediumtext": textClass, "longtext": textClass,
	"bytea": bytesClass, "binary": bytesClass, "varbinary": bytesClass, "tinyblob": bytesClass, "blob": bytesClass,
	"mediumblob": bytesClass, "longblob": bytesClass,
	"uuid": uuidClass, "date": dateClass,
	"datetime": localClass, "timestamp": localClass, "timestamptz": instantClass,
}

// postgresLengths has the internal types that cut off what exceeds so many bytes. The catalog has no length for them.
var postgresLengths = map[string]int{"name": 63, "char": 1}

// definition is a column as the catalog describes it.
type definition struct {
	name     string
	typeName string // as a statement spells it
	baseType string // without a length or a domain
	length   int    // the most characters or bytes, or -1
	scale    int    // the digits after the point of a decimal or a time, or -1 for any number
	notNull  bool
	optional bool // an INSERT may leave it out
	moves    bool // it has MySQL's ON UPDATE CURRENT_TIMESTAMP
	// These are those of MySQL's text.
	charset, collation string

	derived
}

// derived is what follows from the rest of a [definition].
type derived struct {
	class       class
	syntax      syntax
	labels      []string // those of MySQL's ENUM or SET
	digits      int      // all digits of a decimal, or 0 for any number
	zeros       int      // how many digits before the point a decimal with a negative scale rounds away
	countsBytes bool     // the length of text is that of its UTF-8
	trims       bool     // trailing spaces mean nothing to it, as with CHAR
}

// index is a unique index.
type index struct {
	name        string
	columns     []string
	comparisons []string // the collation and the operator of each column
	whole       bool     // it covers all rows and the whole of its columns, and is checked at once
}

// The queries for the columns return the members of [definition], except [derived]. Those for the indexes
// return a row for each of their columns: the index, the column, its comparison, and whether the index is whole as far
// as that row tells.
const (
	postgresColumns = `WITH RECURSIVE typed(attnum, type, modifier, required, defaulted) AS (
    SELECT attnum, atttypid, atttypmod, attnotnull, atthasdef OR attidentity <> '' FROM pg_attribute
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped
  UNION ALL
    SELECT attnum, typbasetype, greatest(modifier, typtypmod), required OR typnotnull, defaulted OR typdefault IS NOT NULL
    FROM typed JOIN pg_type ON pg_type.oid = type WHERE typtype = 'd')
SELECT attname::text, format_type(type, modifier), CASE typtype WHEN 'e' THEN 'enum' ELSE typname::text END,
    CASE WHEN typname IN ('varchar', 'bpchar') AND modifier >= 4 THEN modifier - 4 ELSE -1 END,
    CASE WHEN typname = 'numeric' AND modifier >= 4 THEN (modifier - 4) & 2047 ELSE modifier END,
    required, defaulted OR NOT required, false, '', ''
FROM typed JOIN pg_type ON pg_type.oid = type AND typtype <> 'd'
JOIN pg_attribute a ON attrelid = to_regclass($1) AND a.attnum = typed.attnum ORDER BY a.attnum`
	postgresIndexes = `SELECT indexrelid::regclass::text, coalesce(attname::text, ''),
    concat((SELECT concat('COLLATE ', collnamespace::regnamespace, '.', quote_ident(collname), ' ')
            FROM pg_collation WHERE oid = indcollation[n]),
        (SELECT concat('OPERATOR(', oprnamespace::regnamespace, '.', oprname, ')')
            FROM pg_opclass c JOIN pg_amop ON amopfamily = opcfamily JOIN pg_operator o ON o.oid = amopopr
            WHERE c.oid = indclass[n] AND amopstrategy = 3 AND amoplefttype = opcintype AND amoprighttype = opcintype)),
    indimmediate AND indisvalid AND indpred IS NULL AND indexprs IS NULL
FROM pg_index CROSS JOIN generate_series(0, indnkeyatts - 1) n
LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n]
WHERE indrelid = to_regclass($1) AND indisunique`

	mysqlTable   = ` WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?`
	mysqlColumns = `SELECT column_name, column_type, data_type, COALESCE(character_maximum_length, -1),
    COALESCE(CAST(COALESCE(numeric_scale, datetime_precision) AS SIGNED), -1), is_nullable = 'NO',
    is_nullable = 'YES' OR column_default IS NOT NULL OR extra LIKE '%auto_increment%' OR extra LIKE '%GENERATED%'
        OR data_type = 'enum',
    extra LIKE '%on update%', COALESCE(character_set_name, ''), COALESCE(collation_name, '')
FROM information_schema.columns` + mysqlTable + ` ORDER BY ordinal_position`
	mysqlIndexes = `SELECT index_name, COALESCE(column_name, ''), '=', sub_part IS NULL
FROM information_schema.statistics` + mysqlTable + ` AND non_unique = 0`

	// An INTEGER PRIMARY KEY is the row's id, and has no index.
	sqliteRowID = `pk > 0 AND NOT EXISTS (SELECT 1 FROM pragma_index_list(?2, ?1) WHERE origin = 'pk')`

	sqliteColumns = `SELECT name, type, type, -1, -1, "notnull",
    NOT "notnull" OR dflt_value IS NOT NULL OR ` + sqliteRowID + `, 0, '', '' FROM pragma_table_info(?2, ?1)`
	sqliteIndexes = `SELECT i.name, coalesce(c.name, ''), 'COLLATE "' || replace(c.coll, '"', '""') || '" =',
    NOT i.partial AND c.name IS NOT NULL
FROM pragma_index_list(?2, ?1) i, pragma_index_xinfo(i.name, ?1) c WHERE i."unique" AND c."key"
UNION ALL SELECT '', name, '=', 1 FROM pragma_table_info(?2, ?1) WHERE ` + sqliteRowID
)

// catalog reads the description of a table.
type catalog struct {
	db      Database
	dialect Dialect
	table   *Table
}

// arguments returns the parameters that name the table.
func (c catalog) arguments() []any {
	if c.dialect == Postgres {
		return []any{c.table.quoted(Postgres)}
	}
	schema, name := c.table.split()
	return []any{sql.NullString{String: schema, Valid: schema != ""}, name}
}

// each runs the dialect's query, and calls f after scanning each row.
func (c catalog) each(ctx context.Context, queries [3]string, into []any, f func()) error {
	rows, err := c.db.QueryContext(ctx, queries[c.dialect-Postgres], c.arguments()...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(into...); err != nil {
			return err
		}
		f()
	}
	return rows.Err()
}

// columns returns none if the table does not exist.
func (c catalog) columns(ctx context.Context) (all []definition, _ error) {
	var d definition
	into := []any{
		&d.name, &d.typeName, &d.baseType, &d.length, &d.scale, &d.notNull, &d.optional, &d.moves, &d.charset, &d.collation,
	}
	err := c.each(ctx, [3]string{postgresColumns, sqliteColumns, mysqlColumns}, into, func() {
		d.classify(c.dialect)
		all = append(all, d)
	})
	return all, err
}

func (c catalog) indexes(ctx context.Context) (all []index, _ error) {
	var name, column, comparison string
	var whole bool
	into := []any{&name, &column, &comparison, &whole}
	err := c.each(ctx, [3]string{postgresIndexes, sqliteIndexes, mysqlIndexes}, into, func() {
		i := slices.IndexFunc(all, func(x index) bool { return x.name == name })
		if i < 0 {
			i = len(all)
			all = append(all, index{name: name, whole: true})
		}
		all[i].columns = append(all[i].columns, column)
		all[i].comparisons = append(all[i].comparisons, comparison)
		all[i].whole = all[i].whole && whole
	})
	return all, err
}

func (c catalog) isMariaDB(ctx context.Context) (bool, error) {
	var version string
	err := c.db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version)
	return strings.Contains(version, "MariaDB"), err
}

func (d *definition) classify(dialect Dialect) {
	d.baseType = strings.ToLower(d.baseType)
	d.derived = derived{class: classes[d.baseType]}
	switch {
	case dialect == SQLite:
		d.class = sqliteClass(d.baseType)
	case dialect == MySQL && d.baseType == "timestamp":
		d.class = instantClass
	case dialect == MySQL && d.class == floatClass && d.scale >= 0: // DOUBLE(10, 2)
		d.class = singleClass
	case dialect == Postgres && postgresLengths[d.baseType] > 0:
		d.length, d.countsBytes = postgresLengths[d.baseType], true
	case d.baseType == "char", d.baseType == "bpchar":
		d.trims = true
	case strings.HasSuffix(d.baseType, "text"):
		d.countsBytes = strings.HasPrefix(d.charset, "utf8")
	case d.class == decimalClass && d.scale >= 1024: // negative, in 11 bits
		d.scale, d.zeros = 0, 2048-d.scale
	case d.class == otherClass:
		d.readSyntax(dialect)
	}
	if d.class == decimalClass && d.scale >= 0 {
		fmt.Sscanf(d.typeName, d.baseType+"(%d", &d.digits)
	}
}

// sqliteClass follows SQLite's rules for a column's affinity.
func sqliteClass(declared string) class {
	has := func(words ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(declared, word) })
	}
	switch {
	case has("int"):
		return integerClass
	case has("char", "clob", "text"):
		return textClass
	case has("blob"), declared == "":
		return anyClass
	case has("real", "floa", "doub"):
		return floatClass
	case declared == "date":
		return dateClass
	}
	return affinityClass
}
