/*
 * Makes Lua hash every byte of a string. lua.h includes this file, and only lstring.c uses it.
 *
 * Lua 5.1 interns all strings, but hashes fewer than 32 bytes of each. Similar long strings then share one bucket, and
 * each new string is compared with all of them. Shorter strings keep Lua's hash, and so their order in `pairs`.
 */
#ifdef lstring_c

#include <stdint.h>

/* The internal headers need these types, which lua.h declares only after this file. */
typedef LUA_NUMBER lua_Number;
typedef struct lua_Debug lua_Debug;
typedef void (*lua_Hook)(lua_State *, lua_Debug *);

#include "lstring.h"

#define SHORT_BYTES_MAX 31

/* lstring.c defines both. */
static TString *newlstr(lua_State *L, const char *text, size_t length, unsigned int hash);
static TString *intern_short(lua_State *L, const char *text, size_t length);

static inline uint64_t mix(uint64_t hash) {
    hash *= 0x9e3779b97f4a7c15u;
    return hash ^ (hash >> 32);
}

/* The text has at least one word. The last word may overlap the word before it. */
static unsigned int hash_long(const char *text, size_t length) {
    uint64_t hash = length;
    uint64_t word;
    for (size_t at = 0; at + sizeof word < length; at += sizeof word) {
        memcpy(&word, text + at, sizeof word);
        hash = mix(hash ^ word);
    }
    memcpy(&word, text + length - sizeof word, sizeof word);
    return (unsigned int)mix(mix(hash ^ word));
}

TString *luaS_newlstr(lua_State *L, const char *text, size_t length) {
    if (length <= SHORT_BYTES_MAX) {
        return intern_short(L, text, length);
    }
    unsigned int hash = hash_long(text, length);
    stringtable *table = &G(L)->strt;
    for (GCObject *object = table->hash[lmod(hash, table->size)]; object != NULL; object = object->gch.next) {
        TString *known = rawgco2ts(object);
        if (known->tsv.hash == hash && known->tsv.len == length && memcmp(text, getstr(known), length) == 0) {
            /* The collector must not free a string that is in use again. */
            if (isdead(G(L), object)) {
                changewhite(object);
            }
            return known;
        }
    }
    return newlstr(L, text, length, hash);
}

/* Renames Lua's own definition, which follows. */
#define luaS_newlstr intern_short

#endif
