//! The argument and result types with which the generator calls each function.
//!
//! A type is one letter:
//!
//! | letter | type | letter | type |
//! | --- | --- | --- | --- |
//! | `a` | any value | `s` | string |
//! | `b` | bool | `i` | `int` between -3 and 12 |
//! | `n` | number or numeric text | `f` | small float |
//! | `l` | list | `L` | new list, which Go cannot slice beyond its length |
//! | `d` | dictionary | `D` | deep copy of a dictionary, so that no cycle forms |
//! | `k` | key | `p` | positive `int` |
//! | `r` | regular expression | `R` | replacement |
//! | `F` | format | `j` | JSON text |
//! | `e` | encoded text | `E` | variable or partial |
//! | `t` | type name | `/` | path |
//!
//! A `*` repeats the type before it zero to three times.

/// Each row has function names, parameter types, the result type, and a pipeline suffix that makes a nondeterministic result
/// comparable.
#[rustfmt::skip]
const TABLE: &[[&str; 4]] = &[
    ["and or coalesce default", "aa*", "a", ""],
    ["not empty", "a", "b", ""],
    ["all any", "a*", "b", ""],
    ["eq ne lt le gt ge deepEqual", "aa", "b", ""],
    ["eq ne lt le gt ge", "ii", "b", ""],
    ["eq ne lt le gt ge", "ff", "b", ""],
    ["eq", "kkk*", "b", ""],
    ["ne lt le gt ge contains hasPrefix hasSuffix", "ss", "b", ""],
    ["ternary", "aab", "a", ""],
    ["len", "a", "n", ""],
    ["index", "dk*", "a", ""],
    ["index", "li", "a", ""],
    ["index", "si", "n", ""],
    ["call fail", "s", "-", ""],
    ["print println html js urlquery cat quote squote", "a*", "s", ""],
    ["printf", "Fa*", "s", ""],
    ["printf", "Fn", "s", ""],
    ["printf", "Fi", "s", ""],
    ["printf", "Fs", "s", ""],
    ["env expandenv include", "E", "s", ""],
    ["hello", "", "s", ""],
    ["uuidv4", "", "b", " | regexMatch `^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`"],
    ["upper lower title untitle swapcase camelcase snakecase kebabcase trim nospace initials", "s", "s", ""],
    ["b64enc b32enc sha256sum sha512sum adler32sum regexQuoteMeta", "s", "s", ""],
    ["b64dec b32dec", "e", "s", ""],
    ["trimAll trimall trimPrefix trimSuffix", "ks", "s", ""],
    ["repeat indent nindent trunc abbrev wrap", "is", "s", ""],
    ["substr abbrevboth", "iis", "s", ""],
    ["wrapWith", "iks", "s", ""],
    ["replace", "kss", "s", ""],
    ["plural", "ssi", "s", ""],
    ["splitList", "ks", "l", ""],
    ["split", "ks", "a", ""],
    ["splitn", "kis", "a", ""],
    ["base dir ext clean osBase osDir osExt osClean", "/", "s", ""],
    ["isAbs osIsAbs", "/", "b", ""],
    ["regexMatch mustRegexMatch", "rs", "b", ""],
    ["regexFind mustRegexFind", "rs", "s", ""],
    ["regexFindAll mustRegexFindAll regexSplit mustRegexSplit", "rsi", "l", ""],
    ["regexReplaceAll mustRegexReplaceAll regexReplaceAllLiteral mustRegexReplaceAllLiteral", "rsR", "s", ""],
    ["toString typeOf kindOf marshal toJson mustToJson toPrettyJson mustToPrettyJson toRawJson mustToRawJson", "a", "s", ""],
    ["fromJson mustFromJson", "j", "a", ""],
    ["typeIs typeIsLike kindIs", "ta", "b", ""],
    ["int int64 float64 toDecimal add1 add1f ceil floor", "n", "n", ""],
    ["atoi", "n", "n", ""],
    ["add addf mul mulf subf divf max biggest min maxf minf", "nn*", "n", ""],
    ["sub div mod", "nn", "n", ""],
    ["round", "nif*", "n", ""],
    ["until", "i", "l", ""],
    ["untilStep", "iii", "l", ""],
    ["seq", "i*", "s", ""],
    ["list tuple", "a*", "l", ""],
    ["append mustAppend push mustPush prepend mustPrepend", "la", "l", ""],
    ["concat", "l*", "l", ""],
    ["first mustFirst last mustLast", "l", "a", ""],
    ["rest mustRest initial mustInitial reverse mustReverse compact mustCompact uniq mustUniq toStrings sortAlpha", "l", "l", ""],
    ["toStrings", "a", "l", ""],
    ["without mustWithout", "la*", "l", ""],
    ["has mustHas", "al", "b", ""],
    ["slice mustSlice", "Li*", "a", ""],
    ["chunk mustChunk", "pl", "l", ""],
    ["join", "ka", "s", ""],
    ["dict", "kaka", "d", ""],
    ["dict", "a*", "d", ""],
    ["get", "dk", "a", ""],
    ["hasKey", "dk", "b", ""],
    ["set", "Dka", "d", ""],
    ["unset", "Dk", "d", ""],
    ["pluck", "kd*", "l", ""],
    ["keys", "d*", "l", " | sortAlpha"],
    ["values", "d", "l", " | toStrings | sortAlpha"],
    ["pick omit", "dk*", "d", ""],
    ["dig", "kk*ad", "a", ""],
    ["merge mustMerge mergeOverwrite mustMergeOverwrite", "DD*", "d", ""],
    ["deepCopy mustDeepCopy", "a", "a", ""],
];

#[derive(Clone, Copy)]
pub struct FunctionSignature {
    pub name: &'static str,
    pub parameters: &'static str,
    pub result: &'static str,
    pub suffix: &'static str,
}

pub fn all() -> Vec<FunctionSignature> {
    let rows = TABLE
        .iter()
        .flat_map(|&[names, parameters, result, suffix]| {
            names.split(' ').map(move |name| FunctionSignature {
                name,
                parameters,
                result,
                suffix,
            })
        });
    rows.collect()
}
