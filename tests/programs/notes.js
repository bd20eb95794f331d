// For workerd: one Durable Object. POST adds a note, DELETE forgets all; each answers with the list.
export class Notes {
  constructor(state) {
    this.storage = state.storage;
  }

  async fetch(request) {
    const sql = this.storage.sql;
    if (request.method === "DELETE") {
      await this.storage.deleteAll();
    }
    sql.exec("CREATE TABLE IF NOT EXISTS note(name)");
    if (request.method === "POST") {
      sql.exec("INSERT INTO note VALUES (?)", await request.text());
    }
    return Response.json(sql.exec("SELECT name FROM note").toArray().map((row) => row.name));
  }
}

export default {
  fetch: (request, env) => env.NOTES.get(env.NOTES.idFromName("all")).fetch(request),
};
