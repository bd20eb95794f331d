class CreateCounter < ActiveRecord::Migration[7.2]
  def change
    create_table(:counter) { |t| t.string :n }
    change_column :counter, :n, :integer # rebuilds the table
  end
end
